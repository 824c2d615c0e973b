#include "cmd/server/offline/join_cluster.h"

#include <poll.h>
#include <unistd.h>

#include "cmd/server/storage/etcd_authority.h"
#include "cmd/server/storage/port_checks.h"
#include "mesh/format/node.h"

#define VOTE_MS 90000
#define LOOK_MS 200

/* A member may be one minor version ahead of the oldest, and never behind it. */
static int check_version(struct str oldest, struct err *err)
{
    unsigned own, theirs = own_member_version(oldest);
    char version[OWN_MEMBER_VERSION_BYTES];

    if (own_member_check_program(version, err))
        return -1;
    own = own_member_version(str_from(version));
    if (!theirs || own == theirs || own == theirs + 1)
        return own_member_check_upgrade(oldest, str_from(version), err);
    return err_set(err, ERR_CONFLICT,
                   "this machine has etcd %u.%u, and the cluster has %.*s: install %u.%u or %u.%u",
                   own / 100, own % 100, STR_ARG(oldest), theirs / 100, theirs % 100, theirs / 100,
                   theirs % 100 + 1);
}

int join_cluster_check(const struct own_member *m, const struct node *answer,
                       struct held_ports *ports, struct err *err)
{
    static const unsigned distances[] = {0, OWN_MEMBER_CLIENT_PORT, OWN_MEMBER_PEER_PORT};

    if (check_version(node_text(answer, "etcdVersion"), err))
        return -1;
    if (port_checks_wait(node_text(answer, "ports"), err))
        return err_set(err, ERR_CONFLICT,
                       "this machine does not reach %s: open these ports between the servers, or "
                       "if that server is gone, first remove it with weft server remove",
                       err->text);
    for (; ports->count < COUNT(distances); ports->count++) {
        ports->fds[ports->count] = own_member_listen(m, distances[ports->count], err);
        if (ports->fds[ports->count] < 0)
            return -1;
    }
    return 0;
}

void join_cluster_release(struct held_ports *ports)
{
    while (ports->count > 0)
        close(ports->fds[--ports->count]);
}

int join_cluster_certify(const struct own_member *m, const struct node *answer,
                         struct etcd_settings *etcd, struct err *err)
{
    struct etcd_authority authority;

    etcd->ca_file = m->ca_file;
    etcd->cert_file = m->cert_file;
    etcd->key_file = m->key_file;
    if (etcd_authority_read(node_get(answer, STR("etcdAuthority")), &authority, err))
        return -1;
    return etcd_authority_certify(&authority, m, err);
}

int join_cluster_await(struct own_member *m, struct err *err)
{
    for (int ms = 0; ms < VOTE_MS; ms += LOOK_MS) {
        if (own_member_load(m, err) == 0 && m->votes)
            return 0;
        (void)poll(NULL, 0, LOOK_MS);
    }
    return err_set(err, ERR_IO,
                   "the server runs, but its member of etcd does not vote yet: it goes on trying; "
                   "see weft status");
}
