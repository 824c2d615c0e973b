/* Terminal output: escaping of untrusted text, and views that refresh.
 *
 * Threads:   the command's only thread.
 */
#pragma once

#include <stdio.h>

#include "mesh/base/buf.h"

/* Write control characters and bidirectional overrides as \xNN. terminal.h guards all output, but
 * lets newlines and tabs pass; this also keeps a text on its line and in its column. */
void screen_text(struct buf *out, struct str s);
void screen_print(struct str s);         /* the same, to standard output */
void screen_print_json(struct str json); /* terminal.h keeps its value */

#define SCREEN_COLUMNS 100u

/* Append `text`, with its lines broken at blanks so that they fit `columns`. A continuation is
 * indented by `indent`. A word that is too long for a line stays whole. */
void screen_wrap(struct buf *out, struct str text, size_t columns, size_t indent);

/* Between these calls, what is printed to standard output is collected; then it is wrapped. */
struct screen_page {
    FILE *terminal; /* the real standard output; NULL: nothing is collected */
    char *text;
    size_t bytes;
};
/* Output that goes to no terminal keeps its long lines, for grep, unless `always` is set. */
void screen_page_begin(struct screen_page *p, bool always);
void screen_page_end(struct screen_page *p, size_t indent);

/* Start a refresh: clear the terminal, or print an empty line if the output is no terminal. */
void screen_begin(bool is_first);
/* The width of the terminal (SCREEN_COLUMNS if it has none), or SIZE_MAX if there is no terminal.
 */
size_t screen_columns(void);
/* The height of the terminal, or SIZE_MAX if the output is no terminal. */
size_t screen_lines(void);
/* Flush the output and wait. Returns false if its reader has gone. */
bool screen_wait(int64_t ms);
int64_t screen_now_ms(void); /* CLOCK_MONOTONIC */
