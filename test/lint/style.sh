#!/bin/sh
# Checks the format, line length and types of the sources that unformatted.txt does not list.
#
#   test/lint/style.sh [--fix] [FILE...]     --fix formats them; without FILE, all sources are taken
#   test/lint/style.sh --install             only installs the tools from npm, which a check otherwise does when it needs them
set -eu
cd "$(dirname "$0")/../.."
old=test/lint/unformatted.txt
# Versions of clang-format disagree. Debian 12 and 13 both have this one.
clang_format=clang-format-19

eslint=build/eslint/node_modules/.bin/eslint
tsc=build/typescript/node_modules/.bin/tsc

# Debian's eslint is too old for the syntax of these scripts.
install_tools() {
    npm_install="npm install --loglevel=error --no-audit --no-fund --ignore-scripts --prefix"
    [ -x $eslint ] || $npm_install build/eslint eslint@10.17 @eslint/js@10.0 globals@17
    [ -x $tsc ] || $npm_install build/typescript typescript@7.1
}

if [ "${1:-}" = --install ]; then
    install_tools
    exit
fi
fix=
[ "${1:-}" != --fix ] || { fix=1; shift; }
if [ $# -gt 0 ]; then
    all=$(printf '%s\n' "$@")
else
    all=$(find mesh store pki proxy cmd systemd test -type f ! -path 'test/corpus/*' ! -path '*/node_modules/*')
    grep -v '^#' $old | while read -r file; do
        [ -f "$file" ] || { echo "$old: $file does not exist" >&2; exit 1; }
    done
fi
new=$(echo "$all" | grep -vxFf $old || true)

# run FILES PATTERN COMMAND...: run the command on the files that match, if there are any.
run() {
    files=$1 pattern=$2
    shift 2
    echo "$files" | grep -E "$pattern" | xargs -r "$@"
}

if [ -n "$fix" ]; then
    run "$new" '\.[ch]$' $clang_format -i
    run "$new" '\.py$' black -q -l 120 -C
    exit
fi
code=0
# These checks see one file at a time, so each content needs them once. The list is named after the tools and their rules.
mkdir -p build/lint
passed=build/lint/style-$({ $clang_format --version; flake8 --version
    cat .clang-format test/lint/style.sh test/lint/comments.py $old; } | sha256sum | cut -c1-64)
touch "$passed"
sums=$(run "$all" '\.([ch]|py)$' sha256sum)
sums=$(echo "$sums" | grep -vxFf "$passed" || true)
changed=$(echo "$sums" | cut -c67-)
changed_new=$(echo "$changed" | grep -vxFf $old || true)
run "$changed_new" '\.[ch]$' $clang_format --dry-run -Werror || code=1
run "$changed_new" '\.[ch]$' /usr/bin/python3 -B test/lint/comments.py || code=1
run "$changed_new" '\.py$' flake8 --max-line-length=120 --extend-ignore=E203,E704 || code=1
run "$(echo "$changed" | grep -xFf $old || true)" '\.py$' flake8 --max-line-length=175 || code=1
[ $code != 0 ] || [ -z "$sums" ] || echo "$sums" >>"$passed"
# Tests and their fixtures need no annotations.
run "$(echo "$new" | grep -v '/test_' || true)" '^(test/lint/|test/mutants/|test/fuzz/|test/run/|test/bench/joint|systemd/).*\.py$' \
    env MYPYPATH=test mypy --strict --no-error-summary --cache-dir build/mypy || code=1
# These call the harness, most of which has none.
run "$new" '^test/(bench/(joined|figures|turns|breadth|(pairs|features)/.*)|harness/(idle_time|plain_app))\.py$' env MYPYPATH=test/harness:test/bench mypy --strict --no-error-summary \
    --allow-untyped-calls --follow-imports=silent --ignore-missing-imports --cache-dir build/mypy/bench || code=1
scripts=$(echo "$new" | grep '\.js$' || true)
if [ -n "$scripts" ] && ! command -v npm >/dev/null; then
    echo "skipped: eslint needs Node.js 26"
elif [ -n "$scripts" ]; then
    install_tools
    run "$scripts" . env NODE_PATH=build/eslint/node_modules $eslint -c test/lint/eslint.config.js || code=1
    if echo "$scripts" | grep -q '^cmd/modules/console/page/'; then
        $tsc -p test/lint/tsconfig.json || code=1
    fi
fi
[ $code = 0 ] || echo "make format corrects the format, except that of comments" >&2
exit $code
