#include "proxy/rpc/response_record.h"

#include <ctype.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

#define REQUEST_BYTES (64u << 10) /* a larger body has documents, and is left out */

/* A step of FNV-1a. Unlike str_hash(), it gives the same result in each process. */
static uint64_t mix(uint64_t hash, uint64_t value)
{
    return (hash ^ value) * 0x100000001b3u;
}

static uint64_t hash_outline(uint64_t hash, struct str text)
{
    uint64_t before_string = hash;
    bool is_in_string = false, has_digit = false;

    for (size_t i = 0; i < text.n; i++) {
        const unsigned char c = (unsigned char)text.p[i];

        if (c == '"') {
            hash = before_string = is_in_string && has_digit ? before_string : hash;
            is_in_string = !is_in_string;
            has_digit = false;
        }
        if (isdigit(c))
            has_digit = true;
        else
            hash = mix(hash, c);
        i += c == '\\';
    }
    return hash;
}

static void save(const char *folder, const char *prefix, const char *line, struct str body)
{
    char path[PATH_MAX];
    int fd;

    (void)snprintf(path, sizeof(path), "%s/%s-%llx", folder, prefix,
                   (unsigned long long)hash_outline(hash_outline(1, str_from(line)), body));
    fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return;
    if (writev(fd,
               (struct iovec[]){{(void *)(uintptr_t)line, strlen(line)},
                                {(void *)(uintptr_t)body.p, body.n}},
               2) < 0)
        (void)unlink(path);
    close(fd);
}

static void save_request(const char *folder, const struct serve_request *r)
{
    const struct str body = r->body.n <= REQUEST_BYTES ? r->body : STR("");
    struct str client;
    const bool is_weft =
        http_get(r->head, STR("user-agent"), &client) && str_starts(client, STR("weft/"));
    char line[2048];
    const int n =
        snprintf(line, sizeof(line), "%s %.*s %.*s?%.*s %s %zu\n", r->api, STR_ARG(r->method),
                 STR_ARG(r->path), STR_ARG(r->query), is_weft ? "weft" : "other", body.n);

    if (n > 0 && (size_t)n < sizeof(line))
        save(folder, "request", line, body);
}

void response_record(const struct serve_request *r, const struct http_head *head, struct str body)
{
    const char *folder = r->api ? secure_getenv("WEFT_RECORD_RESPONSES") : NULL;
    char status[STR_UINT_MAX], line[1024];
    struct str type = STR("");

    if (!folder)
        return;
    (void)http_get(head, STR("content-type"), &type); /* a 304 has none */
    if (!str_contains(type, "json") && !str_contains(type, "event-stream"))
        body = STR("");
    (void)snprintf(line, sizeof(line), "%s %.*s %.*s %u %zu %.*s\n", r->api,
                   STR_ARG(str_sub(r->method, 0, 16)), STR_ARG(str_sub(r->path, 0, 800)),
                   head->status, body.n, STR_ARG(type));
    (void)snprintf(status, sizeof(status), "%u", head->status);
    save(folder, status, line, body);
    if (head->status < 300)
        save_request(folder, r);
}
