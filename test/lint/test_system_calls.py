import subprocess

import pytest
import system_calls

ALLOWED = system_calls.read_allowed(
    "CALL(read) CALL(ppoll)\n#ifdef __x86_64__\nCALL(poll) CALL(pause)\n#endif\n", "    CHECKED(socket, 29),\n"
)
ROWS = system_calls.read_rows("# text\nnone: str*\n    sscanf\nsame: read open\nonly in cmd/host/*: adjtimex\n")


@pytest.mark.parametrize(
    "row, missing",
    [
        ("same: read socket", []),
        ("poll/ppoll: poll", []),
        ("pause: pause", ["pause() needs pause on arm64"]),
        ("read splice: copy", ["copy() needs splice on x86-64", "copy() needs splice on arm64"]),
    ],
)
def test_the_calls_of_a_row_are_allowed_on_both_architectures(row, missing):
    assert [line.split(":")[0] for line in system_calls.check_rows(system_calls.read_rows(row), ALLOWED)] == missing


def test_a_call_by_number_is_allowed():
    found = list(system_calls.check_numbers("a.c", "syscall(SYS_read); syscall(__NR_pause); CAP_SYS_ADMIN", ALLOWED))
    assert len(found) == 1 and found[0].startswith("a.c needs pause on arm64")


@pytest.mark.parametrize("symbol", ["strlen", "__isoc99_sscanf", "__read_chk", "__open64_2", "open64"])
def test_a_row_covers_the_variants_of_a_function(symbol):
    assert not list(system_calls.check_import("build/mesh/a.o", symbol, ROWS))


def test_a_refused_function_stays_in_its_files():
    assert not list(system_calls.check_import("build/cmd/host/a.o", "adjtimex", ROWS))
    assert "the filter refuses adjtimex()" in next(system_calls.check_import("build/cmd/agent/a.o", "adjtimex", ROWS))


def test_an_object_with_a_new_function_fails(tmp_path, monkeypatch, capsys):
    source = "#include <unistd.h>\nint own(void);\nint f(void) { return own() + getpid() + syncfs(0); }\n"
    subprocess.run(["cc", "-D_GNU_SOURCE", "-c", "-xc", "-o", tmp_path / "a.o", "-"], input=source.encode(), check=True)
    monkeypatch.setattr("sys.argv", ["system_calls.py", str(tmp_path / "a.o")])
    assert system_calls.main() == 1
    (line,) = capsys.readouterr().out.splitlines()
    assert "a.o: syncfs() has no row" in line
