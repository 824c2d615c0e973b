#include "mesh/os/log.h"

#include <endian.h>
#include <errno.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "mesh/base/buf.h"
#include "mesh/base/printable.h"
#include "mesh/os/log_output.h"
#include "mesh/os/log_recent.h"
#include "mesh/os/unix_socket.h"

/* Limit (Telemetry): Size of a line in the log of an agent or a server. If exceeded: It is cut. */
#define LINE_MAX_BYTES 4096 /* with the newline; PIPE_BUF, so that lines of threads do not mix */

enum log_level log_level = LOG_INFO;

static const char *program; /* of a daemon; set before threads start */

static const struct {
    struct str name;
    const char *printed;
    const char *priority; /* syslog(3) */
} levels[] = {
    [LOG_ERROR] = {STR_INIT("error"), "ERROR", "3"},
    [LOG_WARN] = {STR_INIT("warn"),  "WARN",  "4"},
    [LOG_INFO] = {STR_INIT("info"),  "INFO",  "6"},
    [LOG_DEBUG] = {STR_INIT("debug"), "DEBUG", "7"},
};

bool log_level_parse(struct str s, enum log_level *out)
{
    for (size_t i = 0; i < COUNT(levels); i++) {
        if (str_eq_nocase(s, levels[i].name)) {
            *out = (enum log_level)i;
            return true;
        }
    }
    return false;
}

void log_name(const char *name)
{
    program = name;
}

/* ---- the journal ---- */

static struct {
    pthread_once_t once;
    bool is_ours;
    int fd; /* for entries with fields; -1: lines on standard error, with their priority in front */
} journal = {PTHREAD_ONCE_INIT, false, -1};

static void open_journal(void)
{
    struct err ignored; /* without the socket, lines go to standard error */

    journal.is_ours = log_output_is_journal();
    if (journal.is_ours)
        journal.fd = unix_connect(STR("/run/systemd/journal/socket"), SOCK_DGRAM, &ignored);
}

static bool goes_to_journal(void)
{
    (void)pthread_once(&journal.once, open_journal); /* fails for a bad argument only */
    return journal.is_ours;
}

/* With its length, so that a text may have more than one line. */
static void add_field(struct buf *b, const char *name, struct str value)
{
    uint64_t n = htole64(value.n);

    buf_printf(b, "%s\n", name);
    buf_add(b, (struct str){(const char *)&n, sizeof(n)});
    buf_add(b, value);
    buf_addc(b, '\n');
}

/* "host=web why=\"no answer\"" at the front of `rest`: the first pair. False: there is none. */
static bool next_pair(struct str *rest, struct str *key, struct str *value)
{
    struct str word = *rest;

    *rest = (struct str){NULL, 0};
    if (!str_cut(&word, '=', key))
        return false;
    while (str_cut(key, ' ', value))
        ; /* words before the key */
    if (word.n && *word.p == '"') {
        word = str_sub(word, 1, word.n);
        if (!str_cut(&word, '"', value))
            return false;
        *rest = word;
    } else if (str_cut(&word, ' ', value)) {
        *rest = word;
    } else {
        *value = word;
    }
    return true;
}

static bool is_key(struct str key)
{
    for (size_t i = 0; i < key.n; i++) {
        if (key.p[i] != '_' && (key.p[i] < 'a' || key.p[i] > 'z'))
            return false;
    }
    return key.n > 0 && key.n <= 32 && key.p[0] != '_';
}

/* Pairs end at ": ", behind which stands what somebody else said. */
static void add_pairs(struct buf *b, struct str message)
{
    struct str key, value;
    const char *end = message.n ? memmem(message.p, message.n, ": ", 2) : NULL;

    if (end)
        message.n = (size_t)(end - message.p);
    while (next_pair(&message, &key, &value)) {
        char name[48] = "WEFT_";

        if (!is_key(key))
            continue;
        for (size_t i = 0; i < key.n; i++)
            name[5 + i] = key.p[i] == '_' ? '_' : (char)(key.p[i] - 'a' + 'A');
        name[5 + key.n] = 0;
        add_field(b, name, value);
    }
}

void log_journal_entry(struct buf *out, enum log_level level, const char *identifier, struct str text)
{
    add_field(out, "PRIORITY", str_from(levels[level].priority));
    add_field(out, "SYSLOG_IDENTIFIER", str_from(identifier));
    add_field(out, "MESSAGE", text);
    add_pairs(out, text);
}

static bool tell_journal(enum log_level level, struct str text)
{
    struct buf entry;
    bool told;

    if (!goes_to_journal() || journal.fd < 0)
        return false;
    buf_init(&entry, 4 * LINE_MAX_BYTES);
    log_journal_entry(&entry, level, program ? program : "weft", text);
    told = !entry.failed && log_output_write(journal.fd, true, buf_str(&entry));
    buf_done(&entry);
    return told;
}

/* ---- lines ---- */

/* A command waits for its reader, which may be a pager. */
static void write_line(const char *line, size_t n)
{
    ssize_t written;

    if (program) {
        (void)log_output_write(STDERR_FILENO, false, (struct str){line, n}); /* nobody to tell */
        return;
    }
    do {
        written = write(STDERR_FILENO, line, n);
    } while (written < 0 && errno == EINTR);
}

static size_t print_front(char *line, size_t room, enum log_level level, bool is_for_journal)
{
    struct timespec now;
    struct tm tm;
    size_t n = 0;

    if (is_for_journal) { /* which stamps lines itself */
        n = (size_t)snprintf(line, room, "<%s>", levels[level].priority);
    } else {
        clock_gettime(CLOCK_REALTIME, &now);
        gmtime_r(&now.tv_sec, &tm);
        n = strftime(line, room, "%Y-%m-%dT%H:%M:%S", &tm);
        n += (size_t)snprintf(line + n, room - n, ".%03dZ ", (int)(now.tv_nsec / 1000000));
    }
    n += (size_t)snprintf(line + n, room - n, "%s%.40s%s ", levels[level].printed,
                          program ? " " : "", program ? program : "");
    return n;
}

/* Copy with control characters written as \n, \t, \xNN; stops when the line is full. */
static size_t add_escaped(char *line, size_t n, const char *text)
{
    static const char digits[] = "0123456789abcdef";

    for (; *text && n + 5 < LINE_MAX_BYTES; text++) {
        unsigned char c = (unsigned char)*text;
        size_t size = printable_size((struct str){text, strnlen(text, 4)});

        if (size > 0) {
            memcpy(line + n, text, size);
            n += size;
            text += size - 1;
            continue;
        }
        line[n++] = '\\';
        if (c == '\n' || c == '\t' || c == '\r') {
            line[n++] = c == '\n' ? 'n' : c == '\t' ? 't' : 'r';
        } else {
            line[n++] = 'x';
            line[n++] = digits[c >> 4];
            line[n++] = digits[c & 15];
        }
    }
    return n;
}

void log_line(enum log_level level, const char *fmt, ...)
{
    char line[LINE_MAX_BYTES], text[LINE_MAX_BYTES];
    int saved = errno; /* callers log and then look at errno */
    size_t n;
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(text, sizeof(text), fmt, ap);
    va_end(ap);
    if (program && level != LOG_DEBUG) { /* debug lines have the paths of requests */
        n = add_escaped(line, print_front(line, sizeof(line), level, false), text);
        line[n++] = '\n';
        log_recent_add((struct str){line, n});
    }
    n = add_escaped(line, 0, text);
    if (!tell_journal(level, (struct str){line, n})) {
        n = add_escaped(line, print_front(line, sizeof(line), level, goes_to_journal()), text);
        line[n++] = '\n';
        write_line(line, n);
    }
    errno = saved;
}

void log_tell(enum log_level level, struct str text)
{
    struct str line;

    /* By the stream, of which the journal knows the unit. Of an entry it looks at the process, which may have ended by then. */
    while (str_next(&text, '\n', &line)) {
        if (goes_to_journal())
            (void)fprintf(stderr, "<%s>%.*s\n", levels[level].priority, STR_ARG(line));
        else
            (void)fprintf(stderr, "%.*s\n", STR_ARG(line));
    }
}
