/* Unix sockets in a temporary folder and in the abstract namespace. */
#include "mesh/os/unix_socket.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/account.h"
#include "test/test.h"

struct place {
    char folder[32], path[64];
    struct str name;
};

static void place_open(struct place *p)
{
    (void)snprintf(p->folder, sizeof(p->folder), "/tmp/weft-unix-XXXXXX");
    CHECK(mkdtemp(p->folder));
    (void)snprintf(p->path, sizeof(p->path), "%s/socket", p->folder);
    p->name = str_from(p->path);
}

static void place_close(const struct place *p)
{
    (void)unlink(p->path);
    CHECK_INT(rmdir(p->folder), 0);
}

TEST(a_listener_has_its_mode_name_and_credentials)
{
    mode_t before = umask(077);
    char name[UNIX_NAME_MAX];
    struct account_ids groups;
    struct ucred peer;
    struct place p;
    struct err err;
    struct stat st;
    int listener, fd;

    place_open(&p);
    listener = unix_listen(p.name, SOCK_STREAM, 0660, 4, &err);
    umask(before);
    CHECK_INT(stat(p.path, &st), 0);
    CHECK_INT(st.st_mode & 0777, 0660);
    CHECK_INT(unix_name(listener, name, &err), 0);
    CHECK_TEXT(name, p.path);
    fd = unix_connect(p.name, SOCK_STREAM, &err);
    CHECK_INT(fcntl(fd, F_GETFD), FD_CLOEXEC);
    CHECK_INT(unix_name(fd, name, &err), 0);
    CHECK_TEXT(name, "");
    CHECK_INT(unix_peer(fd, &peer, &err), 0);
    CHECK_INT(peer.pid, getpid());
    CHECK_INT(peer.uid, geteuid());
    CHECK_INT(unix_peer_groups(fd, &groups, &err), 0);
    CHECK_INT(groups.count, 1 + getgroups(0, NULL));
    CHECK_INT(groups.items[0], getegid());
    mem_free(groups.items);
    close(fd);
    close(listener);
    place_close(&p);
}

TEST(another_family_has_no_name_and_no_credentials)
{
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    char name[UNIX_NAME_MAX];
    struct ucred peer;
    struct err err;

    CHECK_INT(unix_name(fd, name, &err), -1);
    CHECK_INT(unix_peer(fd, &peer, &err), -1);
    close(fd);
}

TEST(errors_name_the_call_and_the_cause)
{
    char too_long[UNIX_NAME_MAX];
    struct place p;
    struct err err;

    place_open(&p);
    CHECK_INT(unix_connect(p.name, SOCK_STREAM, &err), -1);
    CHECK_INT(errno, ENOENT);
    CHECK_INT(err.code, ERR_MISSING);
    CHECK(str_starts(str_from(err.text), STR("cannot connect to /tmp/weft-unix-")));
    close(unix_listen(p.name, SOCK_STREAM, 0600, 4, &err));
    CHECK_INT(unix_listen(p.name, SOCK_STREAM, 0600, 4, &err), -1);
    CHECK_INT(errno, EADDRINUSE);
    CHECK_INT(err.code, ERR_CONFLICT);
    CHECK(str_ends(str_from(err.text), STR("/socket: bind: Address already in use")));
    memset(too_long, 'a', sizeof(too_long));
    CHECK_INT(unix_connect((struct str){too_long, sizeof(too_long)}, SOCK_STREAM, &err), -1);
    CHECK_INT(errno, ENAMETOOLONG);
    CHECK_INT(unix_listen(STR(""), SOCK_STREAM, 0600, 4, &err), -1);
    CHECK_INT(err.code, ERR_INVALID);
    place_close(&p);
}

TEST(an_abstract_socket_cannot_be_private)
{
    char name[UNIX_NAME_MAX];
    struct err err;
    int listener = unix_listen_autobind(SOCK_SEQPACKET, 4, &err), fd;

    CHECK_INT(unix_name(listener, name, &err), 0);
    CHECK_INT(name[0], '@');
    fd = unix_connect(str_from(name), SOCK_SEQPACKET, &err);
    CHECK(fd >= 0);
    close(fd);
    close(listener);
    CHECK_INT(unix_listen(str_from(name), SOCK_STREAM, 0600, 4, &err), -1);
    CHECK_INT(err.code, ERR_INVALID);
    listener = unix_listen(str_from(name), SOCK_STREAM, UNIX_MODE_PUBLIC, 4, &err);
    CHECK(listener >= 0);
    close(listener);
}

TEST(only_a_stale_socket_is_removed)
{
    static const int types[] = {SOCK_STREAM, SOCK_SEQPACKET};
    struct place p;
    struct err err;

    place_open(&p);
    CHECK_INT(unix_remove_stale(p.name, &err), 0);
    for (size_t i = 0; i < COUNT(types); i++) {
        int listener = unix_listen(p.name, types[i], 0600, 0, &err);

        /* The second attempt finds the backlog full. */
        for (int attempt = 0; attempt < 2; attempt++) {
            CHECK_INT(unix_remove_stale(p.name, &err), -1);
            CHECK_INT(err.code, ERR_CONFLICT);
        }
        close(listener);
        CHECK_INT(unix_remove_stale(p.name, &err), 0);
        CHECK_INT(access(p.path, F_OK), -1);
    }
    close(creat(p.path, 0600));
    CHECK_INT(unix_remove_stale(p.name, &err), -1);
    CHECK_INT(access(p.path, F_OK), 0);
    place_close(&p);
}

TEST(a_timed_socket_gives_up)
{
    char byte;
    struct unix_message m = {.bytes = &byte, .bytes_max = 1};
    struct place p;
    struct err err;
    int listener, fd;

    place_open(&p);
    listener = unix_listen(p.name, SOCK_STREAM, 0600, 0, &err);
    fd = unix_connect_timed(p.name, SOCK_STREAM, 10, &err);
    CHECK_INT(unix_receive(fd, &m, 0, &err), -1);
    CHECK_INT(errno, EAGAIN);
    CHECK_INT(unix_connect_timed(p.name, SOCK_STREAM, 10, &err), -1);
    CHECK_INT(errno, EAGAIN);
    close(fd);
    close(listener);
    place_close(&p);
}

static bool is_sleeping(pid_t pid)
{
    char path[32], text[256] = "";
    int fd;

    (void)snprintf(path, sizeof(path), "/proc/%d/stat", pid);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    CHECK(read(fd, text, sizeof(text) - 1) > 0);
    close(fd);
    CHECK(!strstr(text, ") Z "));
    return strstr(text, ") S ") != NULL;
}

static void pause_when_it_waits(pid_t pid)
{
    while (!is_sleeping(pid))
        usleep(1000);
    CHECK_INT(kill(pid, SIGSTOP), 0);
    CHECK_INT(waitpid(pid, NULL, WUNTRACED), pid);
    CHECK_INT(kill(pid, SIGCONT), 0);
}

/* Receive one message, send messages until the peer's queue is full, and then send one more. */
static bool receive_and_overfill(int fd)
{
    char byte;
    struct unix_message m = {.bytes = &byte, .bytes_max = 1};
    struct err err;

    if (unix_receive(fd, &m, 0, &err) != 1)
        return false;
    while (unix_send(fd, STR("a"), NULL, 0, MSG_DONTWAIT, &err) == 0)
        continue;
    return unix_send(fd, STR("z"), NULL, 0, 0, &err) == 0;
}

TEST(a_timed_socket_goes_on_waiting_after_its_process_was_paused)
{
    struct place p;
    struct err err;
    int listener, fd, peer;
    char byte;
    pid_t pid;

    place_open(&p);
    listener = unix_listen(p.name, SOCK_SEQPACKET, 0600, 1, &err);
    fd = unix_connect_timed(p.name, SOCK_SEQPACKET, 60000, &err);
    peer = accept(listener, NULL, NULL);
    pid = fork();
    if (pid == 0)
        _exit(!receive_and_overfill(fd));
    close(fd);
    pause_when_it_waits(pid);
    CHECK_INT(send(peer, "?", 1, MSG_NOSIGNAL), 1);
    CHECK_INT(recv(peer, &byte, 1, MSG_PEEK), 1);
    pause_when_it_waits(pid);
    while (recv(peer, &byte, 1, 0) == 1)
        continue;
    CHECK_INT(byte, 'z');
    CHECK_INT(waitpid(pid, NULL, 0), pid);
    close(peer);
    close(listener);
    place_close(&p);
}

TEST(descriptors_are_passed_and_the_surplus_is_closed)
{
    int pair[2], ends[2], received;
    char text[8];
    struct unix_message m = {text, sizeof(text), &received, 1, 0};
    struct err err;

    CHECK_INT(unix_pair(SOCK_SEQPACKET, pair, &err), 0);
    CHECK_INT(pipe2(ends, O_NONBLOCK), 0);
    CHECK_INT(unix_send(pair[0], STR("two"), ends, 2, 0, &err), 0);
    CHECK_INT(unix_send(pair[0], STR("none"), NULL, 0, 0, &err), 0);
    CHECK_INT(unix_send(pair[0], STR("many"), ends, UNIX_FDS_MAX + 1, 0, &err), -1);
    close(ends[0]);
    close(ends[1]);
    CHECK_INT(unix_receive(pair[1], &m, 0, &err), 3);
    CHECK_INT(m.fd_count, 1);
    CHECK_INT(fcntl(received, F_GETFD), FD_CLOEXEC);
    CHECK_INT(read(received, text, 1), 0); /* no copy of the writing end is left */
    close(received);
    CHECK_INT(unix_receive(pair[1], &m, 0, &err), 4);
    CHECK_INT(m.fd_count, 0);
    close(pair[0]);
    CHECK_INT(unix_receive(pair[1], &m, 0, &err), 0);
    CHECK_INT(unix_send(pair[1], STR("late"), NULL, 0, 0, &err), -1);
    CHECK_TEXT(err.text, "sendmsg: Broken pipe");
    close(pair[1]);
}
