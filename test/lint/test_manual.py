"""The index of the manual is short and leads to every page, and the manual calls releases by their numbers."""
import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
INDEX, CHANGELOG = DOCS / "README.md", DOCS / "changelog.md"
PAGES = sorted(DOCS.rglob("*.md"))
INDEX_LINES = 50


def name(page):
    return str(page.relative_to(ROOT))


def linked_pages(page):
    targets = re.findall(r"\]\(([^)#:\s]+\.md)(?:#[^)]*)?\)", page.read_text())
    return {(page.parent / target).resolve() for target in targets} & set(PAGES)


def test_the_index_fits_on_a_screen():
    lines = len(INDEX.read_text().splitlines())
    assert lines <= INDEX_LINES


def test_links_from_the_index_reach_every_page():
    reached, waiting = set(), {INDEX}
    while waiting:
        page = waiting.pop()
        reached.add(page)
        waiting |= linked_pages(page) - reached
    assert [name(page) for page in PAGES if page not in reached] == []


def test_only_the_changelog_names_the_commit_of_a_release():
    commits = re.findall(r"^\| \d+\.\d+\.\d+[^|]*\| ([0-9a-f]{7})[0-9a-f]* \|", CHANGELOG.read_text(), re.M)
    assert commits
    others = [ROOT / "README.md", *(page for page in PAGES if page != CHANGELOG)]
    assert [(name(page), commit) for page in others for commit in commits if commit in page.read_text()] == []
