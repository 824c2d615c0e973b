/* What the guard of standard output lets pass, however stdio divides the text. */
#include "cmd/cli/terminal.h"

#include <unistd.h>

#include "test/test.h"

/* Write `text` in two parts, and compare what arrives. */
static void check_split(struct str text, size_t at, const char *shown)
{
    char got[128];
    int ends[2];
    FILE *stream;
    ssize_t n;

    CHECK_INT(pipe(ends), 0);
    stream = terminal_open(ends[1]);
    CHECK_INT(fwrite(text.p, 1, at, stream), at);
    CHECK_INT(fwrite(text.p + at, 1, text.n - at, stream), text.n - at);
    CHECK_INT(fclose(stream), 0);
    CHECK_INT(close(ends[1]), 0);
    n = read(ends[0], got, sizeof(got));
    CHECK_STR(((struct str){got, (size_t)MAX(n, 0)}), shown);
    CHECK_INT(close(ends[0]), 0);
}

TEST(controls_are_escaped_wherever_a_write_ends)
{
    static const char *const rows[][2] = {
        {"Grüße,\t日本 😀\r\n\\x\n", "Grüße,\t日本 😀\r\n\\x\n"},
        {"\x1b]0;title\a\b", "\\x1b]0;title\\x07\\x08"},
        {"ok\rforged\r\r\n\r", "ok\\x0dforged\\x0d\r\n\\x0d"},
        {"\x7f \xc2\x9b \xe2\x80\xae \xe2\x81\xa6", "\\u007f \\u009b \\u202e \\u2066"},
        {"\x9b \xc0\x9b \xe2\x1b \xff \xe2\x80", "\\x9b \\xc0\\x9b \\xe2\\x1b \\xff \\xe2\\x80"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct str text = str_from(rows[i][0]);

        for (size_t at = 0; at <= text.n; at++)
            check_split(text, at, rows[i][1]);
    }
}

TEST(a_failed_write_is_the_error_of_the_stream)
{
    FILE *stream = terminal_open(-1);

    (void)fputs("text", stream);
    CHECK(ferror(stream));
    (void)fclose(stream);
}
