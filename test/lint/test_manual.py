"""The manual has a short index that leads to every page, real documents and output, and current diagrams."""
import pathlib
import re
import runpy

ROOT = pathlib.Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
INDEX, CHANGELOG = DOCS / "README.md", DOCS / "changelog.md"
PAGES = sorted(DOCS.rglob("*.md"))
INDEX_LINES = 50
READING = runpy.run_path(str(ROOT / "test/harness/fixtures/guides.py"))


def name(page):
    return str(page.relative_to(ROOT))


def linked_pages(page):
    targets = re.findall(r"\]\(([^)#:\s]+\.md)(?:#[^)]*)?\)", page.read_text())
    return {(page.parent / target).resolve() for target in targets} & set(PAGES)


def test_the_index_fits_on_a_screen():
    lines = len(INDEX.read_text().splitlines())
    assert lines <= INDEX_LINES


def test_the_index_names_the_release():
    version = re.search(r"^## (\d+\.\d+\.\d+)", CHANGELOG.read_text(), re.M)[1]
    assert f"describes release {version}." in INDEX.read_text()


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


def test_every_other_page_is_in_a_folder():
    assert [page for page in PAGES if page.parent == DOCS] == [INDEX, CHANGELOG]


def test_a_printed_document_equals_its_example():
    """The example also has a first comment, which says what it does."""
    printed = [(page, *found) for page in PAGES for found in READING["FILE"].findall(page.read_text())]
    assert printed
    for page, file, text in printed:
        assert text == re.sub(r"\A(#.*\n)+", "", (DOCS / "examples" / file).read_text()), f"{name(page)}: {file}"


def test_no_page_applies_a_document_that_it_does_not_print():
    assert [name(page) for page in PAGES if re.search(r"weft apply .*/usr/share/doc", page.read_text())] == []


def is_pattern(output):
    """`…` may be a line among others, a word after the first, or the end of a token or an address."""
    whole_words = (re.sub(r"(?<=[ .=?])…(?=[ ,;]|$)", "", line.strip()) for line in output if line.strip() != "…")
    return output == ["…"] or any("…" in line for line in whole_words)


def test_commands_are_followed_by_real_output():
    steps = [(page, step) for page in PAGES for step in READING["steps"](page)]
    assert [(name(page), output) for page, (_, _, output) in steps if is_pattern(output)] == []


def test_output_may_differ_from_a_page_only_in_times_identifiers_and_what_is_omitted():
    matches = READING["matches"]
    page = ["web  3 calls in 250 ms, id 0123abcd4567", "…", "revision 7 at 2026-12-31T08:00:00Z"]
    output = "web 3 calls in 1m2s, id ffff0000aaaa\n%srevision 112 at 2027-01-01T00:00:01Z"
    assert matches(page, output % "") and matches(page, output % "a\n\nb\n")
    for right, wrong in (("web", "shop"), ("3 calls", "4 calls"), ("1m2s", "never"), ("01Z", "01Z\nmore")):
        assert not matches(page, (output % "").replace(right, wrong))


def test_the_diagrams_are_those_of_their_script():
    for file, drawing in runpy.run_path(str(ROOT / "systemd/site/diagrams.py"))["DIAGRAMS"].items():
        assert (DOCS / "pictures" / file).read_text() == drawing, "make pictures"


def test_the_table_of_annotations_and_labels_is_that_of_the_sources():
    sources = [path for folder in ("mesh", "proxy", "cmd") for path in (ROOT / folder).rglob("*.[ch]")]
    definition = re.compile(r'^#define \w+_(?:ANNOTATION|LABEL) +"(weft/[a-z-]+)"', re.M)
    defined = {key for path in sources for key in definition.findall(path.read_text())}
    listed = re.findall(r"^\| `(weft/[a-z-]+)", (DOCS / "reference/annotations.md").read_text(), re.M)
    assert sorted(listed) == sorted(defined)
