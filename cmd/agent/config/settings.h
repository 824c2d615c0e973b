/* The agent's settings (agent.ini) and the identity of its host (agent.json). */
#pragma once

#include "cmd/agent/capture/capture.h"
#include "cmd/agent/capture/exclude.h"
#include "mesh/base/addr.h"
#include "mesh/base/err.h"
#include "mesh/document/settings.h"

#define CONFIG_DIR  "/etc/weft"
#define STATE_DIR   "/var/lib/weft"
#define SOCKET_PATH "/run/weft/agent.sock"
/* In the state folder: another proxy serves this host. An agent that starts removes it. */
#define OTHER_PROXY_RECORD "envoy.json"

/* Limit (Servers): Addresses of servers that an agent keeps from its token, and likewise learns.
 * If exceeded: Further ones are not used. */
#define AGENT_SERVERS_MAX 8
/* Limit (Capture): Value of `conntrack_max`. If exceeded: The setting is refused. */
#define CONNTRACK_LIMIT_MAX (16u << 20)

/* The identity of this host: agent.json in the state folder, written by `weft join`. */
struct agent_member {
    char *host_id, *name, *address, *trust_domain, *domain, *root_namespace;
    char *ns;                         /* of callers that belong to no service */
    char *common_services;            /* the server's setting, as it last said */
    char *servers[AGENT_SERVERS_MAX]; /* HOST:PORT */
    size_t server_count;
};

enum outbound_capture { OUTBOUND_CAPTURE_AUTO, OUTBOUND_CAPTURE_ALL, OUTBOUND_CAPTURE_MESH };
enum mesh_tls_choice { MESH_TLS_AUTO, MESH_TLS_12, MESH_TLS_13 };

/* agent.ini; every key has a default. The table in settings.c says what each means. */
struct agent_settings {
    const struct node *node;                          /* NULL after reading */
    struct arena arena;                               /* holds the texts */
    const struct node *as_read;                       /* the keys that agent.ini sets */
    const char *state_dir, *config_dir, *socket_path; /* of the command line */
    const char *standalone_dir; /* documents and certificates; NULL: a member of a mesh */
    const char *access_log, *resolv_conf;
    const char *page_hosts; /* host names that the pages accept, separated by commas */
    struct addr address;    /* at which others reach this host; family 0: detected */
    struct str locality;    /* region/zone/subzone, or empty */
    struct str network;     /* the name of this host's network, or empty */
    uint32_t workers, connections_per_source;
    bool has_workers;        /* else a ProxyConfig may set them */
    const char *other_proxy; /* for which services.d is read, by name; NULL: for an agent */
    bool shed_load;
    const struct node *ignored; /* keys of mesh/schema/level.h; NULL: none */
    bool exec_checks;           /* health checks may run programs */
    bool confine;
    enum capture_mode capture;
    const char *mark_mask;
    struct capture_marks marks; /* parsed from mark_mask; all 0 if capture is off */
    struct str conntrack_max;   /* "auto", "off" or a number */
    bool drain_at_shutdown;
    enum outbound_capture outbound_capture;
    struct exclude_texts exclude_texts;
    struct capture_exclude exclude; /* parsed from exclude_texts */
    int64_t confirm_within_ns;
    bool dns, has_capture, has_dns, containers;
    bool firewall_checks;
    struct str container_services; /* the names that labels may claim; empty: none */
    int mesh_tls;                  /* enum mesh_tls_choice */
    bool multiplex;
    struct addr outbound,
        inbound; /* capture ports, on wildcard and loopback addresses of both families */
    struct addr admin, metrics, health; /* family 0: off */
    uint16_t dns_port;
    char *values; /* of all keys, also those of modules */

    /* Modules set these. */
    struct addr *listeners; /* see agent_settings_add_listener() */
    size_t listener_count;
    struct str zone_domain; /* of dns.h's zone, in lower case, without final dot; empty: none */
    bool serves_listings;   /* to programs and containers; see mesh/catalog/listing.h */
};

struct agent_module;

const struct settings_file *agent_ini(void); /* with the keys of the modules */
/* Return the struct that the module's `settings` describe. */
void *agent_module_settings(const struct agent_settings *s, const struct agent_module *module);
/* Reserve the port of a module's key, unless that is off. */
void agent_settings_add_listener(struct agent_settings *s, const struct addr *at);

/* Read agent.ini. Every problem is printed to standard error, and `err` has the first. With a
 * `standalone_dir`, capture is off unless the file turns it on. */
int agent_settings_read(const char *config_dir, const char *state_dir, const char *socket,
                        const char *standalone_dir, struct agent_settings *out, struct err *err);
/* The two steps of agent_settings_read(). The first reads only agent.ini, and starts no thread.
 * The second looks up accounts and reads the state folder: it sets `exclude`, and `marks` for
 * mark_mask = auto, which are 0 until then. */
int agent_settings_parse(const char *config_dir, const char *state_dir, const char *socket,
                         const char *standalone_dir, struct agent_settings *out, struct err *err);
int agent_settings_complete(struct agent_settings *s, struct err *err);
/* Return the key `confine`, and print nothing. It is on if the file cannot be read. */
bool agent_settings_confines(const char *config_dir);
void agent_settings_done(struct agent_settings *s);
/* List the keys in which two readings of agent.ini differ, except those that a reload applies. */
void agent_settings_compare(const struct agent_settings *running, const struct agent_settings *read,
                            char *keys, size_t bytes);
/* Return true if the agent itself listens on `port`. */
bool agent_has_port(const struct agent_settings *s, uint16_t port);
/* Return true if container_services lists this service. */
bool agent_allows_container(const struct agent_settings *s, struct str ns, struct str name);
/* Return true if page_hosts lists `host`. */
bool agent_has_page_host(const struct agent_settings *s, struct str host);

int agent_member_read(const char *state_dir, struct agent_member *out, struct err *err);
/* Return the member "namespace" of agent.json or of a message. Before 0.4.0 there was none. */
struct str agent_member_namespace(const struct node *object);
int agent_member_write(const char *state_dir, const struct agent_member *m, struct err *err);
void agent_member_done(struct agent_member *m);
/* Return true if agent.json has another membership than `m`, apart from the name. */
bool agent_member_is_outdated(const char *state_dir, const struct agent_member *m);
