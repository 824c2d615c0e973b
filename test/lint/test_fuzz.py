"""test/fuzz/fuzz.py, with a script in the place of a fuzzer, and the corpus that it keeps."""

import importlib.util
import pathlib
import sys

import pytest

FOLDER = pathlib.Path(__file__).resolve().parents[1] / "fuzz"
spec = importlib.util.spec_from_file_location("fuzz", FOLDER / "fuzz.py")
fuzz = sys.modules["fuzz"] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(fuzz)

# Each distinct input covers one edge, and a run finds one input.
FUZZER = r"""#!/bin/sh
for arg; do case $arg in -merge=1) way=merge;; -max_total*) way=run;; -*) ;; *) folders="$folders $arg";; esac; done
set -- $folders
edges() { find $folders -type f -exec cat {} + | sort -u | wc -l; }
! grep -rq crash $folders || { echo "==1==ERROR: AddressSanitizer"; [ $way = merge ]; exit; }
echo "#1 INITED cov: $(edges)"
[ "$way" != run ] || echo "input$(edges)" >"$1/$(edges)"
[ "$way" != merge ] || for file in $(find $2 $3 -type f); do cp $file $1/$(cat $file); done
echo "#9 DONE cov: $(edges)"
"""


@pytest.fixture
def programs(tmp_path, monkeypatch):
    monkeypatch.setattr(fuzz, "CORPUS", tmp_path / "corpus")
    monkeypatch.setattr(fuzz, "WORK", tmp_path / "work")
    for name in "ab":
        (fuzz.CORPUS / name).mkdir(parents=True)
        (fuzz.CORPUS / name / "seed").write_text("seed\n")
        (tmp_path / f"fuzz_{name}").write_text(FUZZER)
        (tmp_path / f"fuzz_{name}").chmod(0o755)
    return [str(tmp_path / f"fuzz_{name}") for name in "ab"]


def kept(name):
    return fuzz.unpack(fuzz.CORPUS / name / fuzz.ARCHIVE)


def test_the_corpus_is_within_its_limit():
    assert 0 < fuzz.corpus_bytes({}) <= fuzz.CORPUS_BYTES_MAX


def test_each_corpus_and_each_listed_name_has_its_fuzzer():
    fuzzers = {path.stem.removeprefix("fuzz_") for path in FOLDER.rglob("fuzz_*.c")}
    assert {path.name for path in fuzz.CORPUS.iterdir()} == fuzzers
    assert set((FOLDER / "network.txt").read_text().split("\n", 1)[1].split()) <= fuzzers


def test_a_run_in_a_new_tree_begins_with_what_was_kept(programs, monkeypatch, tmp_path, capsys):
    for tree in "first", "second":
        monkeypatch.setattr(fuzz, "WORK", tmp_path / tree)
        assert fuzz.main(["run", *programs]) == 0
        assert fuzz.main(["keep", *programs]) == 0
    assert kept("a") == {b"input1\n", b"input2\n"}
    assert "a 2 -> 3 edges 9 inputs" in " ".join(capsys.readouterr().out.split())
    assert fuzz.main(["keep", *programs]) == 0
    assert "0 archives have changed" in capsys.readouterr().out


@pytest.mark.parametrize("action", ["run", "keep"])
def test_a_crash_fails_the_command_and_spares_the_other_fuzzers(programs, action, capsys):
    fuzz.main(["run", *programs])
    (fuzz.WORK / "found/a/bad").write_text("crash\n")
    capsys.readouterr()
    assert fuzz.main([action, *programs]) == 1
    output = capsys.readouterr().out
    assert "FAILED a" in output and "AddressSanitizer" in output and "figure: b" in output
    assert not kept("a")


def test_nothing_is_stored_above_the_limit(programs, monkeypatch):
    fuzz.main(["run", *programs])
    monkeypatch.setattr(fuzz, "CORPUS_BYTES_MAX", fuzz.corpus_bytes({}) + len(fuzz.pack([b"input1\n"])))
    with pytest.raises(SystemExit, match="Nothing was stored"):
        fuzz.main(["keep", *programs])
    assert not kept("a") and not kept("b")
