/* Files as people save them: Notepad, PowerShell and old editors have encodings of their own. */
#include "mesh/format/encoding.h"
#include "test/unit/fixtures/doc_world.h"

#define BYTES(literal) literal, sizeof(literal) - 1

TEST(utf8_and_marked_utf16_become_utf8)
{
    static const struct {
        const char *bytes;
        size_t n;
        const char *text;
    } rows[] = {
        {BYTES(""), ""},
        {BYTES("a"), "a"},
        {BYTES("a: \xC3\xA4\r\n"), "a: \xC3\xA4\r\n"},
        {BYTES("\xEF\xBB\xBF"), ""},
        {BYTES("\xEF\xBB\xBF"
               "a"),
         "a"},
        {BYTES("\xFF\xFE"
               "a\0\xE4\0\xAC\x20\x3D\xD8\x00\xDE"),
         "a\xC3\xA4\xE2\x82\xAC\xF0\x9F\x98\x80"},
        {BYTES("\xFE\xFF"
               "\0a\0\xE4\x20\xAC\xD8\x3D\xDE\x00"),
         "a\xC3\xA4\xE2\x82\xAC\xF0\x9F\x98\x80"},
        {BYTES("\xFF\xFE"), ""},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct str out = STR_NONE;
        struct findings f;
        struct arena a;

        arena_init(&a);
        findings_init(&f, &a);
        CHECK_INT(encoding_read((struct str){rows[i].bytes, rows[i].n}, STR("x"), &a, &out, &f), 0);
        if (!str_eq(out, str_from(rows[i].text)))
            fail_msg("row %zu: got %.*s", i, STR_ARG(out));
        CHECK_INT(encoding_check(out, STR("x"), &f), 0);
        arena_done(&a);
    }
}

TEST(broken_text_is_refused_with_its_place)
{
    static const struct {
        const char *bytes;
        size_t n;
        unsigned line, column;
        const char *detail;
    } rows[] = {
        {BYTES("a\n\xC3\xA4 J\xFCrgen"), 2, 4, "the text is not UTF-8"}, /* Windows-1252 */
        {BYTES("ab\0c"), 1, 3, "there is a NUL here"},
        {BYTES("\xFF\xFE"
               "a\0\n\0b"),
         2, 1, "the text is UTF-16 and has half of a character here"},
        {BYTES("\xFF\xFE"
               "a\0\x3D\xD8"
               "b\0"),
         1, 2, "the text is UTF-16 and has half of a character here"},
        {BYTES("\xFF\xFE"
               "\x3D\xDE"),
         1, 1, "the text is UTF-16 and has half of a character here"},
        {BYTES("a\nJ\xFCrgen"), 2, 2, "the text is not UTF-8"},
        {BYTES("a\0b\0"), 1, 2, "there is a NUL here"}, /* UTF-16 without a mark */
        {BYTES("\xFF\xFE\0\0"
               "a\0\0\0"),
         1, 1, "there is a NUL here"}, /* UTF-32 */
        {BYTES("\xFE\xFF"
               "\0a\xD8\x3D"),
         1, 2, "the text is UTF-16 and has half of a character here"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct str out = STR_NONE;
        struct findings f;
        struct arena a;

        arena_init(&a);
        findings_init(&f, &a);
        CHECK(encoding_read((struct str){rows[i].bytes, rows[i].n}, STR("x"), &a, &out, &f) ||
              encoding_check(out, STR("x"), &f));
        CHECK(str_starts(f.first->detail, str_from(rows[i].detail)));
        CHECK_INT(f.first->line, rows[i].line);
        CHECK_INT(f.first->column, rows[i].column);
        arena_done(&a);
    }
}

/* Each character as UTF-16, lowest byte first, behind a mark: "Out-File" of Windows PowerShell. */
static struct str as_utf16(struct arena *a, const char *text)
{
    size_t n = strlen(text);
    char *p = arena_alloc(a, 2 * n + 2);

    memcpy(p, "\xFF\xFE", 2);
    for (size_t i = 0; i < n; i++) {
        p[2 * i + 2] = text[i];
        p[2 * i + 3] = 0;
    }
    return (struct str){p, 2 * n + 2};
}

TEST(documents_of_every_syntax_may_be_utf16)
{
    static const struct {
        const char *file, *text;
    } rows[] = {
        {"x.yaml", "apiVersion: v1\r\nkind: Namespace\r\nmetadata: {name: a}\r\n"},
        {"x.json",
         "{\"apiVersion\": \"v1\", \"kind\": \"Namespace\", \"metadata\": {\"name\": \"a\"}}\r\n"},
        {"x.ini", "[Namespace a]\r\n"},
        {"-", "; a comment\r\n[Namespace a]\r\n"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct object_list list = {0};
        struct findings f;
        struct arena a;

        arena_init(&a);
        findings_init(&f, &a);
        CHECK_INT(documents_parse(as_utf16(&a, rows[i].text), str_from(rows[i].file), SYNTAX_AUTO,
                                  &a, &list, &f),
                  0);
        CHECK_INT(list.count, 1);
        CHECK_STR(list.items[0]->meta.name, "a");
        arena_done(&a);
    }
}
