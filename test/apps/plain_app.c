/* app.py without TLS, for a fraction of its CPU time. That file describes the variables and paths.
 *
 * The responses have the same bytes, except for the reason phrase and the page of a refusal.
 * test/e2e/framework/test_plain_app.py compares them. What depends on Python's version comes from
 * the harness: $SERVER is the Server header, and $PHRASES has lines such as "200 OK".
 *
 * Errors:  a request that raises an exception in app.py closes the connection here too.
 * Threads: one for each connection.
 * Limits:  those of http.server, LINE_BYTES and HEADERS_MAX.
 */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include <err.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <search.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define LINE_BYTES  65536
#define HEADERS_MAX 100
#define BODY_SHOWN  200
#define BLOCK_BYTES 65536
#define SPACES      " \t\n\v\f\r\x1c\x1d\x1e\x1f\x85\xa0" /* for Python's str.split() */
/* About the time that app.py takes on a busy machine. Without it, concurrent requests would seldom
 * overlap, and clients that call without a pause would use up the CPU time that is saved. */
#define RESPONSE_SECONDS 0.001

struct connection {
    int fd;
    char peer[NI_MAXHOST];
    FILE *in;
};

struct request {
    struct connection *c;
    char *line, *method, *target, *path;
    char *headers[HEADERS_MAX]; /* each is "name: value" */
    size_t header_count;
    char body[BODY_SHOWN];
    size_t body_bytes;
    bool has_version, is_http11;
};

struct counter {
    char *path;
    long count;
};

static const char *name, *mode;

static const char *setting(const char *variable, const char *otherwise)
{
    const char *value = getenv(variable);

    return value ? value : otherwise;
}

static void *must(void *allocated)
{
    if (!allocated)
        err(1, "cannot allocate");
    return allocated;
}

static bool is(const char *a, const char *b)
{
    return strcmp(a, b) == 0;
}

/* Negative unless the text is a number, up to its end or to one of `ends`. */
static long number(const char *text, int base, const char *ends)
{
    char *end;
    long n = strtol(text, &end, base);

    return end > text && strchr(ends, end[strspn(end, SPACES)]) ? n : -1;
}

static void pause_for(double seconds)
{
    long long ns = (long long)(seconds * 1e9);

    nanosleep(&(struct timespec){ns / 1000000000, ns % 1000000000}, NULL);
}

static bool send_all(int fd, const char *p, size_t n)
{
    while (n > 0) {
        ssize_t sent = send(fd, p, n, 0);

        if (sent < 0)
            return false;
        p += sent;
        n -= (size_t)sent;
    }
    return true;
}

/* ---- requests ---- */

/* The caller frees it. It is empty at the end of the input, and cut one byte beyond the limit. */
static char *read_line(FILE *in)
{
    char line[LINE_BYTES + 2];

    return must(strdup(!ferror(in) && fgets(line, sizeof(line), in) ? line : ""));
}

static const char *value_of(const char *field)
{
    const char *value = field + strcspn(field, ":") + 1;

    return value + strspn(value, " \t");
}

static const char *header(const struct request *r, const char *name_colon, const char *otherwise)
{
    for (size_t i = 0; i < r->header_count; i++) {
        if (strncasecmp(r->headers[i], name_colon, strlen(name_colon)) == 0)
            return value_of(r->headers[i]);
    }
    return otherwise;
}

/* Returns the status of a refusal, or 0. */
static int parse_request_line(struct request *r)
{
    char *rest, *version = NULL;
    size_t words = 2;

    r->has_version = strlen(r->line) > LINE_BYTES;
    if (r->has_version)
        return 414;
    r->method = strtok_r(r->line, SPACES, &rest);
    r->target = r->method ? strtok_r(NULL, SPACES, &rest) : NULL;
    if (!r->target)
        return 400;
    while (strncmp(r->target, "//", 2) == 0)
        r->target++;
    for (char *word; (word = strtok_r(NULL, SPACES, &rest)); words++)
        version = word;
    if (!version)
        return is(r->method, "GET") ? 0 : 400;

    const char *dot = strchr(version, '.');
    long major = strncmp(version, "HTTP/", 5) == 0 ? number(version + 5, 10, ".") : -1;
    long minor = dot ? number(dot + 1, 10, "") : -1;

    if (major < 0 || minor < 0)
        return 400;
    if (major > 1)
        return 505;
    r->has_version = !is(version, "HTTP/0.9");
    r->is_http11 = major == 1 && minor > 0;
    return words == 3 ? 0 : 400;
}

/* False if the line is neither a field nor the continuation of one. */
static bool add_header(struct request *r, const char *line)
{
    const char *end = line;

    if (*line == ' ' || *line == '\t') {
        char *joined;

        if (r->header_count &&
            asprintf(&joined, "%s\r\n%s", r->headers[r->header_count - 1], line) > 0) {
            free(r->headers[r->header_count - 1]);
            r->headers[r->header_count - 1] = joined;
        }
        return true;
    }
    while (*end > ' ' && *end <= '~' && *end != ':')
        end++;
    if (*end == ':' && end > line)
        r->headers[r->header_count++] = must(strdup(line));
    return *end == ':';
}

/* Returns the status of a refusal, or 0. All that follows a malformed line is ignored. */
static int read_headers(struct request *r)
{
    bool is_well_formed = true;

    for (int i = 0; i < HEADERS_MAX; i++) {
        char *line = read_line(r->c->in);
        size_t whole = strlen(line), n = strcspn(line, "\r\n");

        line[n] = '\0';
        is_well_formed = is_well_formed && add_header(r, line);
        free(line);
        if (whole > LINE_BYTES)
            break;
        if (n == 0)
            return 0;
    }
    return 431;
}

/* The end of the input also ends the body. */
static bool read_bytes(struct request *r, long count)
{
    char block[BLOCK_BYTES];

    while (count > 0 && !feof(r->c->in) && !ferror(r->c->in)) {
        size_t n = fread(block, 1, MIN((size_t)count, sizeof(block)), r->c->in);

        if (r->body_bytes < BODY_SHOWN)
            memcpy(r->body + r->body_bytes, block, MIN(n, BODY_SHOWN - r->body_bytes));
        r->body_bytes += n;
        count -= (long)n;
    }
    return count >= 0 && !ferror(r->c->in);
}

static bool read_body(struct request *r)
{
    const char *length = header(r, "content-length:", "");
    long count;

    if (strcasecmp(header(r, "transfer-encoding:", ""), "chunked") != 0)
        return read_bytes(r, *length ? number(length, 10, "") : 0);
    do {
        char *line = read_line(r->c->in);

        count = number(line, 16, ";");
        free(line);
        if (!read_bytes(r, count))
            return false;
        free(read_line(r->c->in));
    } while (count > 0);
    return true;
}

/* The target without its query and without /at/NAME. */
static char *path_of(const char *target)
{
    char *path = must(strndup(target, strcspn(target, "?")));
    size_t n = strlen(name);

    for (char *at = path; (at = strstr(at, "/at/")); at++) {
        if (strncmp(at + 4, name, n) == 0 && at[4 + n] == '/') {
            memmove(at, at + 4 + n, strlen(at + 4 + n) + 1);
            break;
        }
    }
    return path;
}

static int by_path(const void *a, const void *b)
{
    return strcmp(((const struct counter *)a)->path, ((const struct counter *)b)->path);
}

static long count_request(char *path)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static void *counters;
    struct counter key = {path, 0}, **found;
    long count;

    pthread_mutex_lock(&lock);
    found = must(tsearch(&key, &counters, by_path));
    if (*found == &key) {
        *found = must(calloc(1, sizeof(key)));
        (*found)->path = must(strdup(path));
    }
    count = ++(*found)->count;
    pthread_mutex_unlock(&lock);
    return count;
}

/* ---- JSON, as json.dumps() writes it ---- */

/* Takes one character. As in Python, the valid start of a broken sequence becomes one U+FFFD. */
static unsigned take_utf8(const unsigned char **p, const unsigned char *end)
{
    unsigned c = *(*p)++, more = c >= 0xf0 ? 3 : c >= 0xe0 ? 2 : 1;
    unsigned low = c == 0xe0 ? 0xa0 : c == 0xf0 ? 0x90 : 0x80;
    unsigned high = c == 0xed ? 0x9f : c == 0xf4 ? 0x8f : 0xbf;

    if (c < 0xc2 || c > 0xf4)
        return c < 0x80 ? c : 0xfffd;
    for (c &= 0x3fu >> more; more > 0; more--, low = 0x80, high = 0xbf) {
        if (*p == end || **p < low || **p > high)
            return 0xfffd;
        c = c << 6 | (*(*p)++ & 0x3fu);
    }
    return c;
}

enum encoding { LATIN1, UTF8 };

static void put_string(FILE *out, const char *text, size_t n, enum encoding encoding)
{
    static const char special[] = "\"\\\b\f\n\r\t", letters[] = "\"\\bfnrt";

    fputc('"', out);
    for (const unsigned char *p = (const unsigned char *)text, *end = p + n; p < end;) {
        unsigned c = encoding == UTF8 ? take_utf8(&p, end) : *p++;
        const char *found = c > 0 && c < 0x80 ? strchr(special, (int)c) : NULL;

        if (found)
            fprintf(out, "\\%c", letters[found - special]);
        else if (c >= ' ' && c <= '~')
            fputc_unlocked((int)c, out);
        else if (c > 0xffff)
            fprintf(out, "\\u%04x\\u%04x", 0xd7c0 + (c >> 10), 0xdc00 + (c & 0x3ff));
        else
            fprintf(out, "\\u%04x", c);
    }
    fputc('"', out);
}

static void put_text(FILE *out, const char *before, const char *text)
{
    fputs(before, out);
    if (text)
        put_string(out, text, strlen(text), LATIN1);
    else
        fputs("null", out);
}

static void describe(FILE *out, const struct request *r, long seen)
{
    put_text(out, "{\"app\": ", name);
    put_text(out, ", \"method\": ", r->method);
    put_text(out, ", \"path\": ", r->target);
    put_text(out, ", \"host\": ", header(r, "host:", NULL));
    fputs(", \"headers\": [", out);
    for (size_t i = 0; i < r->header_count; i++) {
        fputs(i ? ", [" : "[", out);
        put_string(out, r->headers[i], strcspn(r->headers[i], ":"), LATIN1);
        put_text(out, ", ", value_of(r->headers[i]));
        fputc(']', out);
    }
    fprintf(out, "], \"body_bytes\": %zu, \"seen\": %ld", r->body_bytes, seen);
    put_text(out, ", \"peer\": ", r->c->peer);
    fputs(", \"body\": ", out);
    put_string(out, r->body, MIN(r->body_bytes, BODY_SHOWN), UTF8);
    fputc('}', out);
}

/* ---- responses; each function returns whether the connection is still usable ---- */

/* `fields` ends with the name of the field that has this value. */
static bool send_head(const struct request *r, long status, const char *fields, const char *value)
{
    const char *phrase;
    char code[24], date[40];
    time_t now = time(NULL);

    snprintf(code, sizeof(code), "%03ld ", status);
    phrase = strstr(setting("PHRASES", ""), code);
    phrase = phrase ? phrase + strlen(code) : "";
    strftime(date, sizeof(date), "%a, %d %b %Y %T GMT", gmtime_r(&now, &(struct tm){0}));
    return !r->has_version ||
           dprintf(r->c->fd, "HTTP/1.1 %ld %.*s\r\nServer: %s\r\nDate: %s\r\n%s: %s\r\n\r\n",
                   status, (int)strcspn(phrase, "\n"), phrase, setting("SERVER", "app"), date,
                   fields, value) > 0;
}

static bool send_whole(const struct request *r, long status, const char *type, const char *body,
                       size_t n)
{
    char fields[128];

    snprintf(fields, sizeof(fields), "Content-Type: %s\r\nContent-Length: %zu\r\nX-App", type, n);
    return send_head(r, status, fields, name) &&
           (is(r->method, "HEAD") || send_all(r->c->fd, body, n));
}

static bool send_bytes(const struct request *r, size_t n)
{
    char *body = memset(must(malloc(n + 1)), 'b', n);
    bool is_sent = send_whole(r, 200, "application/octet-stream", body, n);

    free(body);
    return is_sent;
}

static bool send_chunks(const struct request *r, long count)
{
    bool is_sent = send_head(r, 200, "Transfer-Encoding", "chunked");

    for (long i = 0; is_sent && i < count; i++) {
        char piece[32];
        int n = snprintf(piece, sizeof(piece), "piece %ld\n", i);

        is_sent = dprintf(r->c->fd, "%x\r\n%s\r\n", (unsigned)n, piece) > 0;
    }
    return is_sent && dprintf(r->c->fd, "0\r\n\r\n") > 0;
}

static bool send_description(const struct request *r, long seen)
{
    char *body;
    size_t n;
    FILE *out = must(open_memstream(&body, &n));
    bool is_sent;

    describe(out, r, seen);
    is_sent = fclose(out) == 0 && send_whole(r, 200, "application/json", body, n);
    free(body);
    return is_sent;
}

/* stdio cannot read only what has arrived, so the socket blocks for the first byte alone. */
static void echo(const struct connection *c)
{
    char block[BLOCK_BYTES];

    while (fread(block, 1, 1, c->in) == 1) {
        size_t n;

        fcntl(c->fd, F_SETFL, O_NONBLOCK);
        n = 1 + fread(block + 1, 1, sizeof(block) - 1, c->in);
        fcntl(c->fd, F_SETFL, 0);
        clearerr(c->in);
        if (!send_all(c->fd, block, n))
            return;
    }
}

static bool act(const struct request *r, const char *word, const char *value, long seen)
{
    long n = number(value, 10, is(word, "fail") ? "/" : "");
    const char *upgrade = header(r, "upgrade:", "");
    char text[256], *end;

    if (is(word, "status")) {
        snprintf(text, sizeof(text), "status %s by %s\n", value, name);
        return n >= 0 && send_whole(r, n, "text/plain", text, strlen(text));
    }
    if (is(word, "bytes"))
        return n >= 0 && send_bytes(r, (size_t)n);
    if (is(word, "chunked"))
        return n >= 0 && send_chunks(r, n);
    if (is(word, "fail") && (n < 0 || seen <= n)) {
        snprintf(text, sizeof(text), "failure %ld\n", seen);
        return n >= 0 && send_whole(r, 503, "text/plain", text, strlen(text));
    }
    if (is(word, "echo") && *upgrade) {
        if (send_head(r, 101, "Connection: upgrade\r\nUpgrade", upgrade))
            echo(r->c);
        return false;
    }
    if (is(word, "delay")) {
        double seconds = strtod(value, &end);

        if (end == value || *end || !(seconds >= 0 && seconds < 1e9))
            return false;
        pause_for(seconds);
    }
    return (!is(word, "close") || (n > 0 && seen % n != 0)) && send_description(r, seen);
}

static bool respond(const struct request *r)
{
    const char *path = setting("ALWAYS", r->path);
    char *word = must(strdup(path + strspn(path, "/"))), *value = word;
    long seen = count_request(r->path);
    bool is_usable;

    for (size_t n = strlen(word); n > 0 && word[n - 1] == '/'; n--)
        word[n - 1] = '\0';
    strsep(&value, "/");
    pause_for(RESPONSE_SECONDS);
    is_usable = act(r, word, value ? value : "", seen);
    free(word);
    return is_usable;
}

static bool is_known(const char *method)
{
    return is(method, "GET") || is(method, "POST") || is(method, "PUT") || is(method, "DELETE") ||
           is(method, "HEAD") || is(method, "PATCH") || is(method, "OPTIONS");
}

static bool refuse(const struct request *r, int status)
{
    char fields[] = "Connection: close\r\nContent-Type: text/html;charset=utf-8\r\nContent-Length";
    char body[64], length[16];

    snprintf(length, sizeof(length), "%d",
             snprintf(body, sizeof(body), "<!DOCTYPE HTML>\n<p>Error code: %d</p>\n", status));
    if (send_head(r, status, fields, length) && !(r->method && is(r->method, "HEAD")))
        send_all(r->c->fd, body, strlen(body));
    return false;
}

static bool exchange(struct request *r)
{
    const char *connection;
    int refusal;

    r->line = read_line(r->c->in);
    if (!r->line[strspn(r->line, SPACES)])
        return false;
    if ((refusal = parse_request_line(r)) || (refusal = read_headers(r)))
        return refuse(r, refusal);
    if (r->is_http11 && strcasecmp(header(r, "expect:", ""), "100-continue") == 0)
        dprintf(r->c->fd, "HTTP/1.1 100 Continue\r\n\r\n");
    if (!is_known(r->method))
        return refuse(r, 501);
    r->path = path_of(r->target);
    if (!read_body(r) || !respond(r))
        return false;
    connection = header(r, "connection:", "");
    return r->is_http11 ? strcasecmp(connection, "close") != 0
                        : strcasecmp(connection, "keep-alive") == 0;
}

/* ---- connections ---- */

static void serve_http(struct connection *c)
{
    char buffer[8192]; /* as large as Python's, because unread input turns a close into a reset */

    setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    c->in = must(fdopen(c->fd, "r"));
    setvbuf(c->in, buffer, _IOFBF, sizeof(buffer));
    for (bool is_usable = true; is_usable;) {
        struct request r = {.c = c};

        is_usable = exchange(&r);
        for (size_t i = 0; i < r.header_count; i++)
            free(r.headers[i]);
        free(r.line);
        free(r.path);
    }
    shutdown(c->fd, SHUT_WR);
    fclose(c->in);
}

static void serve_tcp(int fd)
{
    char block[4 + BLOCK_BYTES];
    size_t prefix = is(mode, "banner") ? 4 : 0, total = 0;
    ssize_t n = 0;

    memcpy(block, "250 ", 4);
    if (prefix)
        dprintf(fd, "220 %s ready\r\n", name);
    while (!is(mode, "close") && (n = recv(fd, block + prefix, BLOCK_BYTES, 0)) > 0) {
        total += (size_t)n;
        if ((prefix || is(mode, "echo")) && !send_all(fd, block, prefix + (size_t)n))
            break;
    }
    if (n == 0 && is(mode, "count"))
        dprintf(fd, "%s saw %zu bytes, then your end\n", name, total);
    close(fd);
}

static void *serve(void *connection)
{
    struct connection *c = connection;

    if (is(mode, "http"))
        serve_http(c);
    else
        serve_tcp(c->fd);
    free(c);
    return NULL;
}

static int open_listener(const char *host, const char *port)
{
    struct addrinfo hints = {.ai_family = strchr(host, ':') ? AF_INET6 : AF_INET}, *found;
    int fd = socket(hints.ai_family, SOCK_STREAM, 0);

    if (!*port || getaddrinfo(*host ? host : "0.0.0.0", port, &hints, &found) != 0)
        errx(1, "BIND=%s PORT=%s is not an address", host, port);
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
    if (is(host, "::") && !is(mode, "http"))
        setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &(int){0}, sizeof(int));
    if (bind(fd, found->ai_addr, found->ai_addrlen) != 0 || listen(fd, 256) != 0)
        err(1, "cannot listen at %s, port %s", host, port);
    freeaddrinfo(found);
    return fd;
}

int main(void)
{
    int listener;

    name = setting("NAME", "app");
    mode = setting("MODE", "http");
    signal(SIGPIPE, SIG_IGN);
    listener = open_listener(setting("BIND", "::"), setting("PORT", ""));
    for (;;) {
        struct sockaddr_storage peer;
        socklen_t size = sizeof(peer);
        int fd = accept(listener, (struct sockaddr *)&peer, &size);
        struct connection *c;
        pthread_t thread;

        if (fd < 0) {
            pause_for(0.01); /* for a free descriptor */
            continue;
        }
        c = must(calloc(1, sizeof(*c)));
        c->fd = fd;
        getnameinfo((struct sockaddr *)&peer, size, c->peer, sizeof(c->peer), NULL, 0,
                    NI_NUMERICHOST);
        if (pthread_create(&thread, NULL, serve, c) != 0)
            errx(1, "cannot start a thread");
        pthread_detach(thread);
    }
}
