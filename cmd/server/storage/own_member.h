/* This machine's member of an etcd that weft runs: its files and its process.
 *
 *     STATE/etcd/member.json  how to start it; without this file it does not run
 *     STATE/etcd/data-ID/     its data; each membership has a folder of its own
 *     STATE/etcd/lock         held by the process, and has a hash of the authorities that it trusts
 *     STATE/etcd/ended        why it last ended (member_output.h)
 *     STATE/etcd/version      of the etcd that has last run it
 *     STATE/etcd/refused      why the installed etcd must not run it
 *     STATE/etcd/wanted       the server is to create a cluster at its next start
 *     STATE/etcd/ca.pem, cert.pem, key.pem
 *
 * Flow:      the server writes the files. `weft server etcd` reads them and becomes etcd. It is
 *            started, and started again after it has ended, by weft-etcd.service, or else by the
 *            server. The lock tells the server which process to signal.
 * Ownership: texts live in the member's arena.
 * Threads:   one.
 */
#pragma once

#include <sys/types.h>

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/buf.h"
#include "store/etcd/etcd_settings.h"

#define OWN_MEMBER_UNIT "weft-etcd"
/* Without the first command, the package starts an etcd of its own, which is open to all users. */
#define OWN_MEMBER_INSTALL       "systemctl mask etcd; apt install etcd-server"
#define OWN_MEMBER_VERSION_BYTES 32u

/* The ports of etcd follow the one for other servers at these distances. */
enum { OWN_MEMBER_CLIENT_PORT = 2, OWN_MEMBER_PEER_PORT = 3 };

struct server_settings;

struct own_member {
    struct arena arena;
    const char *dir, *ca_file, *cert_file, *key_file;
    /* What member.json has. */
    const char *link;    /* HOST:PORT at which other servers reach this one */
    struct addr listen;  /* where it accepts them */
    const char *name;    /* the id of the server */
    const char *initial; /* NAME=URL[,...] of all members until it has run; then empty */
    uint64_t id;         /* in etcd; 0: it creates the cluster, or has no member yet */
    uint64_t data;       /* names its folder; 0: it has no member yet */
    bool votes;
    bool is_local; /* the host of `link` has been an IP address of this machine */
};

void own_member_init(struct own_member *m, const char *state_dir);
void own_member_done(struct own_member *m);
/* Take the addresses of a member that is still to be made from the server's settings. */
void own_member_plan(struct own_member *m, const struct server_settings *s);
int own_member_load(struct own_member *m,
                    struct err *err) MUST_USE; /* ERR_MISSING: there is none */
int own_member_save(const struct own_member *m, struct err *err) MUST_USE;

struct str own_member_host(const struct own_member *m); /* without port and brackets */
struct str own_member_address(struct str link, unsigned distance, struct arena *a); /* HOST:PORT */
struct str own_member_url(const struct own_member *m, unsigned distance, struct arena *a);
/* How a server reaches a cluster that has only this member. */
struct etcd_settings own_member_settings(const struct own_member *m, struct arena *a);

/* Is etcd installed in a version that weft can run? `version` becomes a text such as "3.5.16". */
int own_member_check_program(char version[OWN_MEMBER_VERSION_BYTES], struct err *err) MUST_USE;
unsigned own_member_version(struct str text); /* 100 * major + minor; 0 if it is no version */
/* May etcd of version `to` take over the data of version `from`, which may be unknown? */
int own_member_check_upgrade(struct str from, struct str to, struct err *err) MUST_USE;
/* Append why the last start was refused because of that. Returns false if it was not. */
bool own_member_was_refused(const struct own_member *m, struct buf *why);
/* Listen on the port at this distance. Returns a descriptor, or -1. */
int own_member_listen(const struct own_member *m, unsigned distance, struct err *err) MUST_USE;
int own_member_check_machine(const struct own_member *m, struct err *err) MUST_USE; /* all that */
int own_member_check_disk(const char *state_dir, struct err *err) MUST_USE; /* for a new member */

bool own_member_is_wanted(const struct own_member *m);
int own_member_set_wanted(const struct own_member *m, bool is_wanted, struct err *err) MUST_USE;
bool own_member_has_data(const struct own_member *m);
bool own_member_can_start(const struct own_member *m);

pid_t own_member_pid(const struct own_member *m);          /* 0 if it does not run */
int64_t own_member_started_ns(const struct own_member *m); /* its last start; 0 if there was none */
void own_member_signal(const struct own_member *m, int signal_number);
bool own_member_has_old_trust(const struct own_member *m); /* etcd reads ca.pem only at its start */
/* End the process, and delete member.json and the data. */
void own_member_dissolve(struct own_member *m);
void own_member_remove_old_data(const struct own_member *m);

/* Does this machine have the IP address of `link` now? Not behind NAT, nor if it is a name. */
bool own_member_has_address(const struct own_member *m);

/* Become etcd; it returns only on failure. With `is_alone`, the member forgets all others and
 * listens on the loopback interface only. */
int own_member_exec(struct own_member *m, bool is_alone, struct err *err) MUST_USE;
