#include "cmd/cli/terminal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "mesh/base/buf.h"
#include "mesh/base/mem.h"
#include "mesh/base/printable.h"
#include "mesh/base/str.h"

#define CHARACTER_BYTES 4u

struct guard {
    int fd;
    char held[CHARACTER_BYTES]; /* the end of the last write, whose meaning depends on the next */
    size_t held_bytes;
};

static int write_all(int fd, struct str s)
{
    while (s.n > 0) {
        ssize_t n = write(fd, s.p, s.n);

        if (n < 0 && errno != EINTR)
            return -1;
        s = str_sub(s, (size_t)MAX(n, 0), s.n);
    }
    return 0;
}

/* Could more bytes complete the character at the start of `s`, or make a CR the end of a line? */
static bool is_unfinished(struct str s)
{
    if (s.n >= CHARACTER_BYTES || str_utf8(s) > 0)
        return s.n == 1 && *s.p == '\r';
    for (size_t i = 1; i < s.n; i++) {
        if (((unsigned char)s.p[i] & 0xc0) != 0x80)
            return false;
    }
    return (unsigned char)*s.p >= 0xc2;
}

/* Return the size of the first character if it may be written as it is, or else 0. */
static size_t passing_size(struct str s)
{
    if (*s.p == '\n' || *s.p == '\t' || str_starts(s, STR("\r\n")))
        return 1;
    return printable_size(s);
}

/* Append the escape of the first character, which has at most three bytes, and return its size. */
static size_t add_escape(struct buf *out, struct str s)
{
    static const unsigned char first_bits[] = {0, 0x7f, 0x1f, 0x0f};
    const size_t n = str_utf8(s);
    unsigned value = (unsigned char)*s.p;

    if (n == 0 || value < ' ') {
        buf_printf(out, "\\x%02x", value);
        return 1;
    }
    assert(n < COUNT(first_bits));
    value &= first_bits[n];
    for (size_t i = 1; i < n; i++)
        value = value << 6 | ((unsigned char)s.p[i] & 0x3fu);
    buf_printf(out, "\\u%04x", value);
    return n;
}

/* Write what was held and then `more`. Unless that is the last text, hold an unfinished end. */
static int pass_on(struct guard *g, struct str more, bool is_last)
{
    struct buf in, out;
    struct str rest;
    int rc;

    buf_init(&in, SIZE_MAX / 2);
    buf_init(&out, SIZE_MAX / 2);
    buf_add(&in, (struct str){g->held, g->held_bytes});
    buf_add(&in, more);
    for (rest = buf_str(&in); rest.n > 0 && (is_last || !is_unfinished(rest));) {
        size_t n = passing_size(rest);

        if (n > 0)
            buf_add(&out, str_sub(rest, 0, n));
        else
            n = add_escape(&out, rest);
        rest = str_sub(rest, n, rest.n);
    }
    assert(rest.n < sizeof(g->held));
    g->held_bytes = rest.n;
    if (rest.n > 0)
        memcpy(g->held, rest.p, rest.n);
    rc = write_all(g->fd, buf_str(&out));
    buf_done(&in);
    buf_done(&out);
    return rc;
}

/* For stdio, 0 is the error. */
static ssize_t on_write(void *arg, const char *bytes, size_t n)
{
    return pass_on(arg, (struct str){bytes, n}, false) ? 0 : (ssize_t)n;
}

static int on_close(void *arg)
{
    int rc = pass_on(arg, STR_NONE, true);

    mem_free(arg);
    return rc;
}

static FILE *open_stream(struct guard *g, cookie_close_function_t *end)
{
    FILE *stream = fopencookie(g, "w", (cookie_io_functions_t){.write = on_write, .close = end});

    if (!stream) /* out of memory */
        abort();
    (void)setvbuf(stream, NULL, _IONBF, 0); /* it fails for a bad mode only */
    return stream;
}

FILE *terminal_open(int fd)
{
    struct guard *g = MEM_NEW(struct guard);

    *g = (struct guard){.fd = fd};
    return open_stream(g, on_close);
}

/* The streams are never closed, so an unfinished character at the very end is not written. */
void terminal_guard(void)
{
    /* LeakSanitizer does not see the pointer in a stream, and would report allocated guards. */
    static struct guard output = {.fd = STDOUT_FILENO}, errors = {.fd = STDERR_FILENO};
    static char buffer[BUFSIZ];

    stdout = open_stream(&output, NULL);
    stderr = open_stream(&errors, NULL);
    (void)setvbuf(stdout, buffer, isatty(STDOUT_FILENO) ? _IOLBF : _IOFBF, sizeof(buffer));
}

/* If a write fails here, the next one to the stream fails too, and is reported. */
void terminal_clear_screen(void)
{
    (void)fflush(stdout);
    (void)write_all(STDOUT_FILENO, STR("\033[H\033[J"));
}

void terminal_clear_line(void)
{
    (void)write_all(STDERR_FILENO, STR("\r\033[K"));
}

bool terminal_confirm(const char *question)
{
    char answer[16];

    /* The output may be redirected, so the question goes to the terminal that answers it. */
    if (dprintf(STDIN_FILENO, "%s [y/N] ", question) < 0)
        fprintf(stderr, "%s [y/N] ", question);
    return fgets(answer, sizeof(answer), stdin) &&
           (str_eq_nocase(str_trim(str_from(answer)), STR("y")) ||
            str_eq_nocase(str_trim(str_from(answer)), STR("yes")));
}
