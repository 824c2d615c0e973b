"""Who applies a copy that was changed meanwhile hears of it, and undoes nothing."""

import json

import pytest
from faults import Lone
from fixtures.storage import document, generation_of


@pytest.fixture
def s():
    with Lone() as lone:
        assert lone.init().returncode == 0
        yield lone.start()


def apply(s, generation, revision=None, message=""):
    d = document("d", generation)
    if revision is not None:
        d["metadata"]["resourceVersion"] = str(revision)
    (s.dir / "d.json").write_text(json.dumps(d))
    return s.weft("apply", "-f", s.dir / "d.json", "-m", message)


def now(s):
    return [generation_of(o) for o in s.api("GET", "/v1/serviceentry")[1]["items"]]


def test_a_saved_copy_does_not_undo_a_change_made_meanwhile(s):
    assert apply(s, 1, message="the first").returncode == 0
    saved = s.weft("get", "se", "d", "-o", "yaml").stdout
    assert 'resourceVersion: "1"' in saved
    assert apply(s, 2, message="by somebody else").returncode == 0
    (s.dir / "saved.yaml").write_text(saved)
    done = s.weft("apply", "-f", s.dir / "saved.yaml")
    assert done.returncode == 5, done.stderr
    assert (
        "it is of revision 2 (" in done.stderr
        and "by somebody else" in done.stderr
        and "this copy of revision 1 (" in done.stderr
    )
    assert f"{s.dir}/saved.yaml:" in done.stderr, done.stderr
    assert s.weft("apply", "--dry-run", "-f", s.dir / "saved.yaml").returncode == 5
    assert now(s) == [2]


@pytest.mark.parametrize(
    "generation,revision",
    [
        (3, 2),  # the newest copy, edited
        (2, 1),  # an old copy that says what is in force
        (3, None),  # a file of one's own
        (3, 7777777777),  # exported from Kubernetes
    ],
)
def test_other_documents_are_applied(s, generation, revision):
    assert apply(s, 1).returncode == apply(s, 2).returncode == 0
    done = apply(s, generation, revision)
    assert done.returncode == 0, done.stderr
    assert now(s) == [generation]
