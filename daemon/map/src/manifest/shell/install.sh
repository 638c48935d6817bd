#!/bin/sh
# Installs an environment in the directory $1. Its node then saves that directory as an image layer.
#
# $2 has what the client wrote, and gets the versions that were chosen:
#   python-of-image         The versions that the image's Python may have, for a list without conda packages
#   python                  The versions to try in turn otherwise
#   conda.txt, channels     What micromamba resolves, and where
#   requirements.txt        What uv resolves, with options.txt and constraints.txt
#   variables               Those of environment.yml
#   locked                  If it exists, conda.lock and pip.lock are installed. Otherwise they are written
#   pylock.toml             Gets the hashes that pip.lock lacks
# $3 has the user's mirrors and credentials, which must reach neither the environment nor the log.
# The client shows the lines that begin with "gaggle: ".
set -eu
prefix=$1 job=$2 private=$3
# On the same file system as the environment, so that packages are linked and not copied.
work=$prefix/.work

fail() { echo "error: $*" >&2; exit 1; }
micromamba() { /installers/micromamba "$@"; }
uv() { /installers/uv "$@"; }

configure() {
    mkdir -p "$work"
    cat "$private/netrc" > "$work/.netrc"
    cat "$private/condarc" > "$work/.condarc"
    cat /installers/certificates "$private/certificates" > "$work/certificates"
    export HOME="$work" TMPDIR="$work" MAMBA_ROOT_PREFIX="$work/mamba" CONDA_PKGS_DIRS="$work/mamba/pkgs"
    export UV_CACHE_DIR="$work/uv" UV_PYTHON_DOWNLOADS=never UV_NO_PROGRESS=1 UV_COMPILE_BYTECODE=1 NO_COLOR=1
    export SSL_CERT_FILE="$work/certificates" GIT_SSL_CAINFO="$work/certificates" MAMBA_SSL_VERIFY="$work/certificates"
    # As pip does, it takes the best version of all indexes.
    export UV_INDEX_STRATEGY=unsafe-best-match
    # shellcheck source=/dev/null
    . "$private/variables"
}

conda_install() {
    mkdir -p "$prefix/conda-meta"
    : >> "$prefix/conda-meta/history"
    micromamba install --yes --prefix "$prefix" "$@"
}

# conda_resolve [OPTION | PACKAGE]...
conda_resolve() {
    while read -r channel; do set -- "$@" --channel "$channel"; done < "$job/channels"
    [ ! -s "$job/conda.txt" ] || set -- "$@" --file "$job/conda.txt"
    conda_install --override-channels "$@"
}

use_python_of_image() {
    uv venv --quiet --allow-existing --system-site-packages --python "python$(cat "$job/python-of-image")" "$prefix" 2> /dev/null
}

# Leaves a Python without packages, as in a virtual environment. Each node then has fewer files to unpack.
trim_python() {
    rm -rf "$prefix"/lib/python3*/site-packages/* "$prefix"/bin/pip* "$prefix"/bin/wheel "$prefix"/share/terminfo/[!stx]
}

install_python() {
    echo "gaggle: installing Python"
    if grep -q 'git+' "$job/requirements.txt" && ! command -v git > /dev/null; then set -- git; fi
    while read -r versions; do
        if conda_resolve --no-pyc "$@" "python$versions" > "$work/log" 2>&1 < /dev/null; then
            trim_python
            return
        fi
        grep -q 'Could not solve' "$work/log" || break
    done < "$job/python"
    cat "$work/log"
    fail "micromamba could not install Python. To use another one, name an image that has it with --image"
}

resolve() {
    if [ -s "$job/conda.txt" ]; then
        echo "gaggle: resolving and installing the conda packages"
        conda_resolve
    elif ! use_python_of_image; then
        install_python
    fi
    : > "$job/conda.lock"
    : > "$job/pip.lock"
    if [ -d "$prefix/conda-meta" ]; then micromamba list --prefix "$prefix" --explicit --sha256 > "$job/conda.lock"; fi
    [ -s "$job/requirements.txt" ] || return 0
    echo "gaggle: resolving and installing the pip packages"
    # Installing first keeps the conda packages that satisfy a requirement. Only what it adds is locked.
    uv_pip freeze --quiet > "$work/before"
    uv_pip install -r "$job/options.txt" -r "$job/requirements.txt" -c "$job/constraints.txt"
    uv_pip freeze --quiet > "$work/after"
    echo '#' >> "$work/before"
    grep -vxFf "$work/before" "$work/after" > "$work/added" || return 0
    uv_pip compile --quiet --no-deps --generate-hashes --no-header --no-annotate "$job/options.txt" "$work/added" > "$job/pip.lock"
}

# An index need not list hashes. Only for this format does uv then compute them.
hash_the_rest() {
    : > "$job/pylock.toml"
    grep -E '^[^ ]+==[^\]*$' "$job/pip.lock" > "$work/unhashed" || return 0
    uv_pip compile --quiet --no-deps --no-header --format pylock.toml "$job/options.txt" "$work/unhashed" > "$job/pylock.toml"
}

uv_pip() { PATH=$prefix/bin:$PATH uv pip "$@" --python "$prefix/bin/python3"; }

restore() {
    echo "gaggle: installing the locked versions"
    if [ -s "$job/conda.lock" ]; then
        conda_install --file "$job/conda.lock"
        [ -s "$job/conda.txt" ] || trim_python
    else
        use_python_of_image || fail "the lock is for an image that has Python; pass the same --image, or --update-lock"
    fi
    [ ! -s "$job/pip.lock" ] || uv_pip install --no-deps -r "$job/options.txt" -r "$job/pip.lock"
}

# Prints the variables that activation changes, so that tasks need not run it.
activation() {
    # Many packages' scripts need bash.
    shell=$(command -v bash || echo sh)
    # shellcheck disable=SC2016 # That shell expands it.
    "$shell" -c '
        work=$1/.work
        env > "$work/before"
        if [ -d "$1/conda-meta" ]; then
            HOME=$work MAMBA_ROOT_PREFIX=$work /installers/micromamba shell activate -s posix -p "$1" > "$work/script" || exit
            eval "$(grep -v "^export PATH=" "$work/script")" >&2
        else
            export VIRTUAL_ENV="$1"
        fi
        env | grep -vxFf "$work/before"' sh "$prefix" > "$work/changed"
    grep -vE '^(_|PS1|PWD|OLDPWD|SHLVL|PATH)=' "$work/changed"
    grep '^PATH=' "$work/changed" || echo "PATH=$PATH"
}

for program in cat env grep mkdir rm; do
    command -v $program > /dev/null || fail "the image has no $program, which installing packages needs"
done
micromamba --version > /dev/null || fail "the installers do not run in this image; choose one with glibc, which Alpine lacks"
(
    configure
    if [ -e "$job/locked" ]; then restore; else resolve; fi
    hash_the_rest
)
echo "gaggle: saving the image"
PATH=$prefix/bin:$PATH
activation > "$prefix/.variables"
cat "$job/variables" >> "$prefix/.variables"
rm -rf "$work"
