# Combines the lines of throw.awk into an estimate of pi.
{ inside += $2; points += $3 }
END { printf "pi = %.5f from %d points\n", 4 * inside / points, points }
