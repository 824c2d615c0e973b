/* The guard in front of standard output and standard error.
 *
 * Commands print what others have chosen: names of files, errors of an issuer, responses of a
 * server. A terminal would obey the control characters in them. So both streams escape these,
 * wherever they lead: a pipe often ends at a terminal too.
 *
 * Newlines, tabs and CR LF pass. Other C0 controls and bytes that are not UTF-8 become \xNN. DEL,
 * C1 controls and marks of direction become \uNNNN, which keeps the value of a quoted string of
 * JSON, YAML or INI. Binary output, such as a backup, is written to the descriptor instead.
 *
 * Threads:   any, under the lock of the stream.
 */
#pragma once

#include <stdbool.h>
#include <stdio.h>

/* Replace stdout and stderr. Call it once, before anything is printed. */
void terminal_guard(void);
/* Return an unbuffered stream that escapes and writes to `fd`, which it does not close. */
FILE *terminal_open(int fd);

/* weft's own control sequences, which go past the guard. */
void terminal_clear_screen(void); /* of standard output */
void terminal_clear_line(void);   /* of standard error */

/* Ask for yes or no at the terminal of standard input. The default is no. */
bool terminal_confirm(const char *question);
