#include "cmd/modules/acme/server/acme_dns.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cmd/modules/acme/server/acme_reply.h"
#include "cmd/modules/acme/server/dns_update.h"
#include "mesh/base/arena.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/format/dns.h"
#include "mesh/os/dial.h"
#include "mesh/os/log.h"
#include "mesh/os/loop.h"
#include "mesh/os/spawn.h"
#include "pki/key.h"

#define UPDATE_MS    30000
#define PROGRAM_MS   300000
#define OUTPUT_SHOWN 300u /* bytes at the end of a program's output */
#define LENGTH_BYTES 2u   /* before a DNS message over TCP */

enum { NOTE_NEXT = 1, NOTE_INPUT = 2, NOTE_EXIT = 4, NOTE_TIMEOUT = 8 };

struct acme_record {
    struct acme_dns *dns;
    const struct acme_zone *zone;
    struct arena arena;
    struct str name, text;
    acme_dns_fn *done; /* NULL: the record is to be removed */
    void *arg;
    bool is_queued, was_tried;
    struct acme_record *next;
};

struct acme_dns {
    struct loop *loop;
    struct task task;
    struct acme_record *queue;
    /* the change under way */
    struct acme_record *current;
    struct dns_update update;
    struct timer timer;
    struct watch input, exit; /* the socket or the program's output; the program's end */
    struct buf received;
    struct secret secret;
    struct dial *dial;
    pid_t pid;
};

/* ---- the queue ---- */

static void record_free(struct acme_record *r)
{
    arena_done(&r->arena);
    mem_free(r);
}

static void enqueue(struct acme_record *r)
{
    struct acme_record **end = &r->dns->queue;

    while (*end)
        end = &(*end)->next;
    *end = r;
    r->next = NULL;
    r->is_queued = true;
    task_wake(&r->dns->task, NOTE_NEXT);
}

static void close_change(struct acme_dns *d)
{
    if (d->dial)
        dial_cancel(d->dial);
    if (d->pid)
        spawn_kill(d->pid);
    if (d->input.fd >= 0)
        watch_close(&d->input);
    if (d->exit.fd >= 0)
        watch_close(&d->exit);
    secret_done(&d->secret);
    buf_done(&d->received);
    timer_stop(&d->timer);
    task_forget(&d->task);
    d->dial = NULL;
    d->pid = 0;
    d->current = NULL;
}

static void finish(struct acme_dns *d, const struct err *err)
{
    struct acme_record *r = d->current;
    struct err why;

    close_change(d);
    task_wake(&d->task, NOTE_NEXT);
    if (err)
        (void)err_set(&why, err->code, "[acme_dns %.*s] cannot %s the TXT record %.*s: %s",
                      STR_ARG(r->zone->name), d->update.is_removal ? "remove" : "add",
                      STR_ARG(r->name), err->text);
    if (d->update.is_removal) {
        if (err)
            log_warn("%s", why.text);
        record_free(r);
    } else if (r->done) {
        r->done(r->arg, err ? &why : NULL);
    } else {
        enqueue(r);
    }
}

/* ---- by RFC 2136 ---- */

static int send_update(struct acme_dns *d, struct err *err)
{
    struct buf b;
    int rc;

    buf_init(&b, DNS_MESSAGE_MAX);
    buf_add(&b, STR("\0\0"));
    rc = dns_update_write(&d->update, loop_wall_ms(d->loop), &b, err);
    b.p[0] = (char)((b.n - LENGTH_BYTES) >> 8);
    b.p[1] = (char)(b.n - LENGTH_BYTES);
    /* The buffer of a new socket has room for the whole message. */
    if (rc == 0 && send(d->input.fd, b.p, b.n, MSG_NOSIGNAL) != (ssize_t)b.n)
        rc = err_errno(err, ERR_IO, "the update cannot be sent");
    buf_done(&b);
    return rc;
}

static void on_connected(void *arg, int fd, const struct addr *to, const struct err *err)
{
    struct acme_dns *d = arg;
    struct err why;

    (void)to;
    d->dial = NULL;
    if (err) {
        finish(d, err);
        return;
    }
    watch_init(&d->input, &d->task, fd, NOTE_INPUT, 0);
    watch_want(&d->input, true, false);
    if (send_update(d, &why))
        finish(d, &why);
}

static int start_update(struct acme_dns *d, struct err *err)
{
    const struct acme_record *r = d->current;

    if (acme_secret_read(r->zone->key_file, &d->secret.buf, err))
        return -1;
    d->update.zone = r->zone->name;
    d->update.name = r->name;
    d->update.text = r->text;
    d->update.key_name = str_from(r->zone->key_name);
    d->update.secret = secret_str(&d->secret);
    random_bytes(&d->update.id, sizeof(d->update.id));
    d->dial = dial_start(d->loop, &r->zone->server, 1, 0, on_connected, d);
    timer_in(&d->timer, UPDATE_MS);
    return 0;
}

static void read_response(struct acme_dns *d)
{
    char part[4096];
    ssize_t n = read(d->input.fd, part, sizeof(part));
    const uint8_t *p;
    struct err err;
    size_t length;

    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (n <= 0) {
        (void)err_set(&err, ERR_IO, "the name server closed the connection without a response");
        finish(d, &err);
        return;
    }
    buf_add(&d->received, (struct str){part, (size_t)n});
    p = (const uint8_t *)d->received.p;
    length = d->received.n >= LENGTH_BYTES ? (size_t)p[0] << 8 | p[1] : DNS_MESSAGE_MAX;
    if (d->received.n >= LENGTH_BYTES + length) {
        struct str response = str_sub(buf_str(&d->received), LENGTH_BYTES, length);

        finish(d, dns_update_check(&d->update, response, &err) ? &err : NULL);
    }
}

/* ---- by a program ---- */

static int start_program(struct acme_dns *d, struct err *err)
{
    struct acme_record *r = d->current;
    const char *const argv[] = {r->zone->program, d->update.is_removal ? "cleanup" : "present",
                                arena_printf(&r->arena, "%.*s.", STR_ARG(r->name)).p, r->text.p,
                                NULL};
    /* The text may begin with a hyphen. --delegated keeps lexicon from guessing the zone. */
    const char *const lexicon[] = {"lexicon",
                                   "--config-dir",
                                   r->zone->lexicon_dir ? r->zone->lexicon_dir : "/etc/weft",
                                   "--delegated",
                                   arena_str(&r->arena, r->zone->name).p,
                                   r->zone->lexicon,
                                   d->update.is_removal ? "delete" : "create",
                                   arena_str(&r->arena, r->zone->name).p,
                                   "TXT",
                                   "--name",
                                   argv[2],
                                   arena_printf(&r->arena, "--content=%.*s", STR_ARG(r->text)).p,
                                   NULL};
    struct spawn s = spawn_command(r->zone->lexicon ? lexicon : argv);
    int ends[2], rc, fd;
    pid_t pid;

    if (pipe2(ends, O_CLOEXEC))
        return err_errno(err, ERR_IO, "a pipe cannot be made");
    s.in = SPAWN_NULL;
    s.out = s.errors = ends[1];
    s.has_own_group = s.is_users = true;
    s.checks_mount = !r->zone->lexicon;
    rc = fcntl(ends[0], F_SETFL, O_NONBLOCK) ? err_errno(err, ERR_IO, "a pipe cannot be made")
                                             : spawn_start(&s, &pid, err);
    close(ends[1]);
    watch_init(&d->input, &d->task, ends[0], NOTE_INPUT, 0);
    if (rc)
        return -1;
    d->pid = pid;
    fd = spawn_watch(pid, err);
    if (fd < 0)
        return -1;
    watch_init(&d->exit, &d->task, fd, NOTE_EXIT, 0);
    watch_want(&d->exit, true, false);
    watch_want(&d->input, true, false);
    timer_in(&d->timer, PROGRAM_MS);
    return 0;
}

/* Keep the end of the output, where the reason for a failure is. One read empties a pipe. */
static void read_output(struct acme_dns *d)
{
    char *part = loop_scratch(d->loop);
    ssize_t n = read(d->input.fd, part, LOOP_SCRATCH_BYTES);
    size_t kept = n > 0 ? MIN((size_t)n, OUTPUT_SHOWN) : 0;

    if (n == 0)
        watch_want(&d->input, false, false);
    if (n <= 0)
        return;
    buf_add(&d->received, (struct str){part + (size_t)n - kept, kept});
    if (d->received.n > OUTPUT_SHOWN)
        buf_remove(&d->received, 0, d->received.n - OUTPUT_SHOWN);
}

static int reap_program(struct acme_dns *d, struct err *err)
{
    pid_t pid = d->pid;
    struct str output;
    int status;

    read_output(d);
    d->pid = 0;
    if (spawn_wait(pid, SPAWN_NO_TIMEOUT, &status, err))
        return -1;
    if (status == 0)
        return 0;
    output = str_trim(buf_str(&d->received));
    for (struct str line; d->current->zone->lexicon && str_cut(&output, '\n', &line);)
        continue; /* only the last line of a traceback has the reason */
    output = acme_problem_text(NULL, output, &d->current->arena);
    return err_set(err, ERR_IO, "%s ended with %s %d%s%.*s",
                   d->current->zone->lexicon ? "lexicon, with the options of lexicon.yml,"
                                             : d->current->zone->program,
                   WIFEXITED(status) ? "status" : "signal",
                   WIFEXITED(status) ? WEXITSTATUS(status) : WTERMSIG(status), output.n ? ": " : "",
                   STR_ARG(output));
}

/* ---- changes ---- */

static void start_next(struct acme_dns *d)
{
    struct acme_record *r = d->queue;
    struct err err;

    if (!r)
        return;
    d->queue = r->next;
    r->is_queued = false;
    d->current = r;
    d->update = (struct dns_update){.is_removal = !r->done};
    if (d->update.is_removal && !r->was_tried) {
        finish(d, NULL);
        return;
    }
    r->was_tried = true; /* even a failure may leave the record behind */
    if (r->zone->program || r->zone->lexicon ? start_program(d, &err) : start_update(d, &err))
        finish(d, &err);
}

static void run(struct task *t, unsigned notes)
{
    struct acme_dns *d = CONTAINER(t, struct acme_dns, task);
    struct err err;

    if (!d->current) {
        start_next(d);
    } else if (notes & NOTE_EXIT) {
        finish(d, reap_program(d, &err) ? &err : NULL);
    } else if (notes & NOTE_TIMEOUT) {
        (void)err_set(&err, ERR_IO, "%s within %d s",
                      d->pid ? "the program did not end" : "the name server did not respond",
                      (d->pid ? PROGRAM_MS : UPDATE_MS) / 1000);
        finish(d, &err);
    } else if ((notes & NOTE_INPUT) && d->pid) {
        read_output(d);
    } else if (notes & NOTE_INPUT) {
        read_response(d);
    }
}

struct acme_record *acme_dns_add(struct acme_dns *d, const struct acme_zone *zone, struct str host,
                                 struct str key_authorization, acme_dns_fn *done, void *arg)
{
    struct acme_record *r = MEM_NEW(struct acme_record);
    struct str domain = str_sub(host, str_starts(host, STR("*.")) ? 2 : 0, host.n);
    uint8_t hash[HASH_BYTES];
    struct buf text;

    *r = (struct acme_record){.dns = d, .zone = zone, .done = done, .arg = arg};
    arena_init(&r->arena);
    r->name = arena_printf(&r->arena, "_acme-challenge.%.*s", STR_ARG(domain));
    hash_sha256(key_authorization, hash);
    buf_init(&text, 2 * HASH_BYTES);
    base64url_encode(&text, hash, sizeof(hash));
    r->text = arena_str(&r->arena, buf_str(&text));
    buf_done(&text);
    enqueue(r);
    return r;
}

void acme_dns_remove(struct acme_record *r)
{
    if (!r)
        return;
    r->done = NULL;
    if (!r->is_queued && r != r->dns->current)
        enqueue(r);
}

struct acme_dns *acme_dns_new(struct loop *l)
{
    struct acme_dns *d = MEM_NEW(struct acme_dns);

    d->loop = l;
    d->input.fd = d->exit.fd = -1;
    task_init(&d->task, l, run);
    timer_init(&d->timer, &d->task, NOTE_TIMEOUT);
    buf_init(&d->received, 2 * DNS_MESSAGE_MAX);
    secret_init(&d->secret, ACME_SECRET_BYTES);
    return d;
}

void acme_dns_free(struct acme_dns *d)
{
    if (d->current)
        enqueue(d->current);
    close_change(d);
    for (struct acme_record *r; (r = d->queue);) {
        d->queue = r->next;
        if (r->was_tried)
            log_warn("the TXT record %.*s may stay in the zone", STR_ARG(r->name));
        record_free(r);
    }
    mem_free(d);
}
