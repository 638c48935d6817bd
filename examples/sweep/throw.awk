# Throws points at a square, and prints the seed, the points inside its quarter circle, and all points.
# The generator is Park and Miller's, so that every awk gives the same numbers.
function random() { state = state * 48271 % 2147483647; return state / 2147483647 }
BEGIN {
    state = (seed * 2654435 + seed * seed) % 2147483646 + 1
    for (point = 0; point < points; point++) {
        x = random(); y = random()
        inside += x * x + y * y < 1
    }
    print seed, inside, points
}
