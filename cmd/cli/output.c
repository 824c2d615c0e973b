#include "cmd/cli/output.h"

#include <stdarg.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "cmd/cli/screen.h"
#include "cmd/cli/terminal.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"

static FILE *real_stdout; /* while it is diverted */
static bool has_progress;

bool output_is_json(const struct args *a)
{
    return str_eq(str_from(args_text(a, "output", "")), STR("json"));
}

static void print_json(struct str json)
{
    if (real_stdout)
        stdout = real_stdout;
    real_stdout = NULL;
    screen_print_json(json);
    if (!str_ends(json, STR("\n")))
        putchar('\n');
}

struct json_writer *output_begin(struct output_object *o)
{
    *o = (struct output_object){0};
    buf_init(&o->text, LIMIT_APPLY_BYTES);
    o->writer = json_writer(&o->text);
    json_object(&o->writer, NULL);
    return &o->writer;
}

void output_end(struct output_object *o)
{
    json_end(&o->writer);
    print_json(buf_str(&o->text));
    buf_done(&o->text);
}

void output_node(const struct node *n)
{
    struct buf text;

    buf_init(&text, LIMIT_APPLY_BYTES);
    json_write(n, 0, &text);
    print_json(buf_str(&text));
    buf_done(&text);
}

void output_text(const char *fmt, ...)
{
    struct screen_page page;
    va_list ap;

    screen_page_begin(&page, false);
    va_start(ap, fmt);
    vprintf(fmt, ap);
    va_end(ap);
    screen_page_end(&page, 0);
}

bool output_members(const struct args *a, const char *const *members)
{
    struct output_object o;
    struct json_writer *w;

    if (!output_is_json(a))
        return false;
    w = output_begin(&o);
    for (; members[0]; members += 2) {
        if (members[1])
            json_cstr(w, members[0], members[1]);
    }
    output_end(&o);
    return true;
}

bool output_response(const struct args *a, const struct buf *body)
{
    if (body->n == 0)
        return output_members(a, (const char *const[]){NULL});
    if (output_is_json(a))
        print_json(buf_str(body));
    return output_is_json(a);
}

void output_divert(const struct args *a)
{
    if (!output_is_json(a) || real_stdout)
        return;
    real_stdout = stdout;
    stdout = stderr;
}

/* The line is cut to the terminal's width, because only the last row of a wrapped one is erased. */
void output_progress(const char *fmt, ...)
{
    char line[SCREEN_COLUMNS];
    size_t room = sizeof(line);
    struct winsize size;
    va_list ap;

    if (!isatty(STDERR_FILENO))
        return;
    if (ioctl(STDERR_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col > 0)
        room = MIN(room, size.ws_col);
    va_start(ap, fmt);
    (void)vsnprintf(line, room, fmt, ap);
    va_end(ap);
    (void)fflush(stdout);
    terminal_clear_line();
    fputs(line, stderr);
    has_progress = true;
}

void output_progress_clear(void)
{
    if (has_progress)
        terminal_clear_line();
    has_progress = false;
}
