"""The table of make coverage."""

import pathlib
import subprocess
import sys

SCRIPT = pathlib.Path(__file__).resolve().parents[1] / "run/folder_coverage.py"


def test_folders_include_their_subfolders_and_objects_that_never_ran(tmp_path):
    (tmp_path / "a/b").mkdir(parents=True)
    (tmp_path / "a/b/main.c").write_text("int main(int n, char **v) {\nif (n > 1)\nreturn 1;\nreturn 0; }\n")
    (tmp_path / "a/unused.c").write_text("int f(void) { return 1; }\n")
    build = "CCACHE_DISABLE=1 gcc --coverage -c a/b/main.c a/unused.c && gcc --coverage main.o && ./a.out"
    subprocess.run(build, shell=True, cwd=tmp_path, check=True)
    out = subprocess.check_output([sys.executable, SCRIPT, "main.o", "unused.o"], cwd=tmp_path, text=True)
    rows = [" ".join(line.split()) for line in out.splitlines()[1:]]
    assert rows == ["a 5 60% 2 50%", "a/b 4 75% 2 50%", "all 5 60% 2 50%"]
