"""The changelog has the steps of the table from which weft upgrade check prints."""

import changelog


def test_the_tables_are_current():
    assert changelog.PAGE.read_text() == changelog.current_page(), "make reference"


def test_every_step_is_on_the_page():
    table, page = changelog.TABLE.read_text(), changelog.PAGE.read_text()
    steps = changelog.rows("STEP", table)
    assert len(steps) == table.count("\nSTEP(")
    assert [text for *_, text in steps if f"{text} |\n" not in page or "|" in text] == []
