#include "cmd/cli/screen.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

#include "cmd/cli/terminal.h"
#include "cmd/common/tell.h"
#include "mesh/base/limits.h"

void screen_text(struct buf *out, struct str s)
{
    tell_escape(out, s);
}

void screen_print_json(struct str json)
{
    printf("%.*s", STR_ARG(json));
}

void screen_print(struct str s)
{
    struct buf b;

    buf_init(&b, LIMIT_APPLY_BYTES);
    screen_text(&b, s);
    printf("%.*s", STR_ARG(buf_str(&b)));
    buf_done(&b);
}

/* The number of bytes of `line` that go on a line with this much room. */
static size_t find_break(struct str line, size_t room)
{
    size_t at = MIN(room, line.n), first = 0;

    while (first < line.n && line.p[first] == ' ')
        first++;
    if (line.n <= room)
        return line.n;
    while (at > first && line.p[at] != ' ')
        at--;
    if (at > first)
        return at;
    for (at = first; at < line.n && line.p[at] != ' ';)
        at++;
    return at;
}

void screen_wrap(struct buf *out, struct str text, size_t columns, size_t indent)
{
    struct str line;

    indent = MIN(indent, columns / 2);
    while (str_next(&text, '\n', &line)) {
        size_t margin = 0;

        do {
            size_t n = find_break(line, columns - margin);

            buf_printf(out, "%*s%.*s\n", (int)margin, "", STR_ARG(str_sub(line, 0, n)));
            line = str_trim(str_sub(line, n, line.n));
            margin = indent;
        } while (line.n > 0);
    }
}

void screen_page_begin(struct screen_page *p, bool always)
{
    FILE *page;

    *p = (struct screen_page){0};
    page = always || isatty(STDOUT_FILENO) ? open_memstream(&p->text, &p->bytes) : NULL;
    if (!page)
        return;
    p->terminal = stdout;
    stdout = page;
}

void screen_page_end(struct screen_page *p, size_t indent)
{
    struct winsize size;
    bool has_size = ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col > 0;
    struct buf out;

    if (!p->terminal)
        return;
    (void)fclose(stdout); /* it is memory */
    stdout = p->terminal;
    buf_init(&out, SIZE_MAX / 2);
    screen_wrap(&out, (struct str){p->text, p->bytes},
                has_size ? MIN(size.ws_col, SCREEN_COLUMNS) : SCREEN_COLUMNS, indent);
    printf("%.*s", STR_ARG(buf_str(&out)));
    buf_done(&out);
    free(p->text);
}

void screen_begin(bool is_first)
{
    if (isatty(STDOUT_FILENO))
        terminal_clear_screen();
    else if (!is_first)
        putchar('\n');
}

size_t screen_columns(void)
{
    struct winsize size;

    if (!isatty(STDOUT_FILENO))
        return SIZE_MAX;
    return ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col > 0 ? size.ws_col
                                                                           : SCREEN_COLUMNS;
}

size_t screen_lines(void)
{
    struct winsize size;

    return isatty(STDOUT_FILENO) && ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_row > 0
               ? size.ws_row
               : SIZE_MAX;
}

/* poll() reports a pipe without a reader even if no event is requested. */
bool screen_wait(int64_t ms)
{
    struct pollfd out = {.fd = STDOUT_FILENO};

    if (fflush(stdout) != 0 || ferror(stdout))
        return false;
    return poll(&out, 1, (int)ms) == 0 || !(out.revents & (POLLERR | POLLHUP | POLLNVAL));
}

int64_t screen_now_ms(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}
