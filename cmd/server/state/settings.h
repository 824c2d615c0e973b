/* server.ini, and the files of the state folder. */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/err.h"

struct node;
struct settings_file;
struct settings_section;

/* On is 0, so that it is the default. */
enum server_confine { SERVER_CONFINE_ON, SERVER_CONFINE_OFF };

/* server.ini; the table in settings.c says what each key means. */
struct server_settings {
    const struct node *node;    /* NULL after reading */
    const char *state_dir;      /* holds weft.db and ca/ */
    const char *socket_path;    /* the Unix socket */
    struct addr listen;         /* TLS port */
    struct addr metrics;        /* for a Prometheus elsewhere; family 0: none */
    const char *advertise;      /* HOST:PORT[,...] in join strings */
    const char *name;           /* NULL: that of the machine */
    struct addr link_listen;    /* for other servers; family 0: see server_link_listen */
    const char *link_advertise; /* NULL: see server_link_address */
    const char *trust_domain, *domain, *root_namespace;
    const char *common_services;    /* NULL: none */
    const char *service_jwt_issuer; /* NULL: no JWTs are signed */
    const char *ca_passphrase_file; /* NULL: none */
    const char *backup_command;     /* NULL: none */
    const struct node *ignored;     /* keys of mesh/schema/level.h; NULL: none */
    bool keeps_traffic;             /* also while nobody reads it */
    bool has_remote_backup;
    enum server_confine confine;
    bool logs_audit;                         /* audit_stream.h */
    uint32_t keep_revisions;                 /* 0: all, as in meshes that release 0.1.0 set up */
    uint32_t keep_audit_rows;                /* 0: all, as in meshes that earlier releases set up */
    uint32_t keep_backups;                   /* daily ones; 0: none are made */
    uint32_t serial;                         /* of the shared settings: mesh_settings.h */
    int64_t leaf_ns;                         /* life of leaves */
    int64_t withdraw_ns, remove_ns;          /* hosts without a session: presence.h */
    int64_t forget_ns;                       /* unused names: retention.h */
    const struct settings_section *sections; /* all of the file, for the modules */
    uint64_t text_sum;                       /* of the file, without comment lines */
};

#define SERVER_HOUR_NS     3600000000000ll
#define SERVER_WITHDRAW_NS SERVER_HOUR_NS          /* defaults */
#define SERVER_REMOVE_NS   (2160 * SERVER_HOUR_NS) /* 90 days */
#define SERVER_FORGET_NS   (168 * SERVER_HOUR_NS)  /* a week */

#define SERVER_KEEP_BACKUPS  7u
#define SERVER_LATEST_BACKUP "latest.backup" /* in SERVER_BACKUPS */
#define BACKUP_REMOTE_BYTES  (1u << 30)      /* of a backup that passes through the API */
#define BACKUP_REMOTE_MS     600000

#define SERVER_LINK_PORT  15013
#define SERVER_CONFIG_DIR "/etc/weft" /* by default */

/* Below the state folder. */
#define SERVER_DATABASE   "weft.db"
#define SERVER_CA         "ca"
#define SERVER_BACKUPS    "backups"
#define SERVER_ETCD       "etcd"
#define SERVER_UNFINISHED "init.unfinished"    /* there while init is at work, or was cut short */
#define SERVER_RESTORING  "restore.unfinished" /* the same of restore */

const struct settings_file *server_ini(void); /* [server], and then the sections of the modules */

const char *server_path(struct arena *a, const char *dir, const char *name); /* DIR/NAME */

/* Where this server accepts other servers, and the HOST:PORT at which they reach it. */
struct addr server_link_listen(const struct server_settings *s);
const char *server_link_address(const struct server_settings *s, struct arena *a);

/* DIR/server.ini, written by init, edited by people. Texts live in the arena. Every
 * problem of the file is printed to standard error; err has the first. */
int server_settings_read(const char *config_path, struct arena *a, struct server_settings *out,
                         struct err *err);
/* Does the file now say something else than when `s` was read from it? */
bool server_settings_has_changed(const char *config_path, const struct server_settings *s);
/* Like server_settings_read(), of a text; `name` stands for its file in errors. */
int server_settings_parse(struct str text, const char *name, struct arena *a,
                          struct server_settings *out, struct err *err);
int server_check_domain(struct str s, struct err *err) MUST_USE;
int server_check_namespace(struct str s, struct err *err) MUST_USE;
/* Fail if a start would not read these settings back. */
int server_settings_check(const struct server_settings *s, struct arena *a, struct err *err);
int server_settings_write(const char *config_path, const struct server_settings *s,
                          struct err *err);
/* Where the server listens. The value /run/weft/api.sock in server.ini stands for the default. */
const char *server_socket_path(const struct server_settings *s);
