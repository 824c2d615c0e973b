/* The packets of a hand-over, from an agent's predecessors and from its successor. The steps are
 * those of agent.h, and:
 *
 *     old FDS TEXT     a packet of the predecessor. If the input begins with one, the agent takes
 *                      over, and gets the next such step whenever it waits for a reply.
 *     older FDS TEXT   a packet of the last predecessor whose connection was passed on
 *     new FDS TEXT     a packet of the successor, which connects first if it has to
 *     close WHO        one of these three ends
 *     files TEXT       what the descriptor f holds from now on (cmd/agent/disk/unsaved.c)
 *     api METHOD TARGET BODY   a request on the agent's socket
 *
 * FDS has a letter for each descriptor: l for a listening socket, c for a connection, and f for a
 * file. The agent retires only once, after it has passed on its sockets, and until then it answers.
 */
#include "test/fuzz/isolation.h"

#include <sys/mman.h>

#include "cmd/agent/restart/handover.h"
#include "test/fuzz/agent.h"

#define FDS_MAX     66u /* in a packet: two more than an agent takes */
#define ALL_FDS_MAX 200u

enum party { OLD, OLDER, NEW, PARTIES };

static const char *const party_names[PARTIES] = {"old", "older", "new"};

static struct others {
    int listener;     /* of the predecessor, until the agent has connected; else -1 */
    int fds[PARTIES]; /* -1: not connected */
    size_t passed_count;
    struct str files;
    bool has_sockets; /* the successor */
} others;

__typeof__(unix_send) __real_unix_send, __wrap_unix_send;
__typeof__(unix_receive) __real_unix_receive, __wrap_unix_receive;
__typeof__(inherit_collect) __wrap_inherit_collect;
__typeof__(log_tell) __wrap_log_tell;

void __wrap_log_tell(enum log_level level, struct str text)
{
    __wrap_log_line(level, "%.*s", STR_ARG(text));
}

/* The real one reads /proc. These sockets need two packets. */
void __wrap_inherit_collect(struct inherit *out)
{
    for (size_t i = 0; i < FDS_MAX; i++)
        inherit_add(out, dup(joined.admin_socket));
}

static void disconnect(int *fd)
{
    if (*fd >= 0)
        close(*fd);
    *fd = -1;
}

/* Each packet is read at once, so that the agent never blocks. */
int __wrap_unix_send(int fd, struct str bytes, const int *fds, size_t count, int flags,
                     struct err *err)
{
    const int rc = __real_unix_send(fd, bytes, fds, count, flags, err);
    char ignored;

    fuzz_trace(STR("packet"), bytes);
    others.has_sockets |= str_eq(bytes, STR("sockets"));
    for (size_t i = 0; i < PARTIES; i++) {
        while (others.fds[i] >= 0 && recv(others.fds[i], &ignored, 1, MSG_DONTWAIT) > 0)
            ;
    }
    return rc;
}

/* Returns -1 for any other letter. */
static int open_descriptor(char letter)
{
    int fds[2] = {-1, -1};

    if (letter == 'l')
        return dup(joined.admin_socket);
    if (letter == 'c') {
        CHECK_INT(socketpair(AF_UNIX, SOCK_SEQPACKET, 0, fds), 0);
        disconnect(&others.fds[OLDER]);
        others.fds[OLDER] = fds[1];
    } else if (letter == 'f') {
        fds[0] = memfd_create("files", 0);
        CHECK(fds[0] >= 0);
        CHECK(others.files.n == 0 || write(fds[0], others.files.p, others.files.n) > 0);
    }
    return fds[0];
}

/* A party that cannot send its packet ends. So does one that tells the agent to wait for that. */
static void send_packet(enum party from, struct str step)
{
    const struct str letters = fuzz_until(&step, ' ');
    int fds[FDS_MAX];
    size_t count = 0;
    struct err err;

    for (size_t i = 0; i < MIN(letters.n, FDS_MAX) && others.passed_count < ALL_FDS_MAX; i++) {
        fds[count] = open_descriptor(letters.p[i]);
        others.passed_count += fds[count] >= 0;
        count += fds[count] >= 0;
    }
    if (__real_unix_send(others.fds[from], step, fds, count, MSG_DONTWAIT, &err) ||
        (from == OLD && str_contains(step, "wait")))
        shutdown(others.fds[from], SHUT_RDWR);
    while (count > 0)
        close(fds[--count]);
}

static void reply_as_predecessor(void)
{
    struct str step = STR_NONE;

    if (others.listener >= 0)
        others.fds[OLD] = accept(others.listener, NULL, NULL);
    disconnect(&others.listener);
    while (steps_next(&host.steps, &step) && step_is(&step, "files"))
        others.files = step;
    if (step_is(&step, "old"))
        send_packet(OLD, step);
    else
        disconnect(&others.fds[OLD]);
}

ssize_t __wrap_unix_receive(int fd, struct unix_message *m, int flags, struct err *err)
{
    if (!(flags & MSG_DONTWAIT))
        reply_as_predecessor();
    return __real_unix_receive(fd, m, flags, err);
}

/* Returns false if the step is no party's. */
static bool take_party_step(struct str step)
{
    const bool closes = step_is(&step, "close");

    for (enum party p = OLD; p < PARTIES; p++) {
        if (!step_is(&step, party_names[p]))
            continue;
        if (p == NEW && others.fds[p] < 0) {
            others.fds[p] = host_dial("agent.sock.next", SOCK_SEQPACKET);
            others.has_sockets &=
                host.state->is_replaced || handover_has_lent(host.parts->handover);
        }
        if (closes)
            disconnect(&others.fds[p]);
        else
            send_packet(p, step);
        host_pass(10);
        return true;
    }
    return false;
}

static void play(void)
{
    struct str step;

    CHECK(!handover_is_taking(host.parts->handover));
    while (host_next_step(&step)) {
        if (step_is(&step, "files"))
            others.files = step;
        else if (host.parts->admin && step_is(&step, "api"))
            host_request(host_dial("agent.sock", SOCK_STREAM), step);
        else if (!take_party_step(step))
            host_step(step);
        CHECK(!host.state->is_replaced ||
              (others.has_sockets && !handover_has_lent(host.parts->handover)));
    }
    if (!host.state->is_replaced && !host.has_stopped) {
        const uint64_t status =
            host_request(host_dial("agent.sock", SOCK_STREAM), STR("GET /healthz"));

        CHECK(status == 200 || host.state->is_replaced);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const bool has_predecessor = str_starts((struct str){(const char *)data, size}, STR("old "));

    host_open(data, size);
    others = (struct others){.listener = -1, .fds = {-1, -1, -1}};
    if (has_predecessor)
        others.listener = host_listen("agent.sock.next", SOCK_SEQPACKET);
    CHECK(host_run(play) == EXIT_DONE || has_predecessor);
    for (size_t i = 0; i < PARTIES; i++)
        disconnect(&others.fds[i]);
    host_close();
    return 0;
}
