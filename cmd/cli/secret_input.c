#include "cmd/cli/secret_input.h"

#include <stdio.h>
#include <termios.h>
#include <unistd.h>

#include "mesh/os/file.h"

int secret_input_ask(const char *prompt, const char *what, struct buf *out, struct err *err)
{
    struct termios before, quiet;
    int c;

    if (tcgetattr(STDIN_FILENO, &before))
        return file_read_input("-", out, err);
    quiet = before;
    quiet.c_lflag &= ~(tcflag_t)(ECHO | ISIG); /* a signal would leave the echo off */
    quiet.c_cc[VEOL] = before.c_cc[VINTR];
    (void)tcsetattr(STDIN_FILENO, TCSANOW, &quiet); /* otherwise the secret is shown */
    fprintf(stderr, "%s: ", prompt);
    while ((c = getchar()) != EOF && c != '\n' && c != before.c_cc[VINTR])
        buf_addc(out, (char)c);
    (void)tcsetattr(STDIN_FILENO, TCSANOW, &before);
    fputc('\n', stderr);
    return c == '\n' ? 0 : err_set(err, ERR_INVALID, "no %s was entered", what);
}
