/* Texts of others on a terminal. */
#include "cmd/cli/screen.h"
#include "test/test.h"

TEST(no_text_commands_a_terminal)
{
    static const struct {
        const char *text, *shown;
    } rows[] = {
        {"", ""},
        {"/cart/7 \"a\\b\"", "/cart/7 \"a\\b\""},
        {"Grüße, 日本", "Grüße, 日本"},
        {"\x1b[2J\x1b]0;title\a", "\\x1b[2J\\x1b]0;title\\x07"},
        {"a\nb\r\tc\x7f", "a\\x0ab\\x0d\\x09c\\x7f"},
        /* the same as ESC [ in one character */
        {"\xc2\x9b"
         "2J",
         "\\xc2\\x9b"
         "2J"},
        {"\xe2\x80\xae"
         "txt.exe",
         "\\xe2\\x80\\xae"
         "txt.exe"}, /* read from right to left */
        {"\xe2\x81\xa6"
         "x",
         "\\xe2\\x81\\xa6"
         "x"},
        {"\xff\xc3", "\\xff\\xc3"}, /* no UTF-8 */
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct buf b;

        buf_init(&b, 256);
        screen_text(&b, str_from(rows[i].text));
        CHECK_STR(buf_str(&b), rows[i].shown);
        buf_done(&b);
    }
}

TEST(lines_are_wrapped_at_blanks)
{
    static const struct {
        const char *text, *wrapped;
    } cases[] = {
        {"", ""},
        {"0123456789\n\nx\n", "0123456789\n\nx\n"},
        {"one two three four five\n", "one two\n  three\n  four\n  five\n"},
        {"0123456789 a", "0123456789\n  a\n"},
        {"a 0123456789abc b\n", "a\n  0123456789abc\n  b\n"}, /* a long word stays whole */
        {"  0123456789abc b\n", "  0123456789abc\n  b\n"},
    };

    for (size_t i = 0; i < COUNT(cases); i++) {
        struct buf b;

        buf_init(&b, 256);
        screen_wrap(&b, str_from(cases[i].text), 10, 2);
        CHECK_STR(buf_str(&b), cases[i].wrapped);
        buf_done(&b);
    }
}
