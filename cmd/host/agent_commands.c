/* The command line of the agent, and its commands that run for a moment. */

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/agent/agent.h"
#include "cmd/agent/capture/backstop.h"
#include "cmd/agent/capture/capture.h"
#include "cmd/agent/capture/guard.h"
#include "cmd/agent/config/services.h"
#include "cmd/agent/config/settings.h"
#include "cmd/agent/dns/resolved.h"
#include "cmd/agent/ports/container_ports.h"
#include "cmd/agent/ports/fallback_ports.h"
#include "cmd/agent/ports/retained_ports.h"
#include "cmd/agent/restart/master.h"
#include "cmd/agent/state/state.h"
#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/host/join.h"
#include "cmd/host/leave.h"
#include "cmd/host/doctor/preview.h"
#include "cmd/host/services/reload.h"
#include "cmd/host/install/setup.h"
#include "mesh/base/limits.h"
#include "mesh/os/log.h"
#include "mesh/os/owner.h"
#include "mesh/os/state_owner.h"
#include "mesh/os/unix_socket.h"

static void print_release(bool removed)
{
    struct output_object o;

    json_bool(output_begin(&o), "removed", removed);
    output_end(&o);
}

static int release_port(const struct args *args, const char *text)
{
    char path[64];
    struct buf answer;
    struct err err;
    uint64_t port;
    int code;

    if (!str_uint(str_from(text), 1, UINT16_MAX, &port) || args_has(args, "all") ||
        args_has(args, "unless-alive")) {
        (void)err_set(&err, ERR_INVALID,
                      "--port takes a number from 1 to 65535, without --all or --unless-alive");
        return command_failed(&err);
    }
    (void)snprintf(path, sizeof(path), "/capture/release?port=%u", (unsigned)port);
    buf_init(&answer, LIMIT_API_BODY_BYTES);
    code = agent_request(args, "POST", str_from(path), STR_NONE, &answer);
    if (code == EXIT_DONE && output_is_json(args))
        print_release(true);
    else if (code == EXIT_DONE && str_starts(buf_str(&answer), STR("in use")))
        printf("port %u serves again, under the policies that now apply to it\n", (unsigned)port);
    else if (code == EXIT_DONE)
        printf("port %u is no longer guarded\n", (unsigned)port);
    buf_done(&answer);
    return code;
}

/* So that the next agent does not guard them again. The unit of the guard cannot see the file. */
static void forget_ports(const struct args *args, const char *file)
{
    char path[4096];

    (void)snprintf(path, sizeof(path), "%s/agent/%s",
                   args_path(args, "state-dir", "WEFT_STATE_DIR", STATE_DIR), file);
    if (unlink(path) < 0 && errno != ENOENT && (errno != EACCES || args_has(args, "state-dir")))
        log_warn("cannot remove %s, so the next agent guards retained ports again: %s", path,
                 strerror(errno));
}

static int release_saved(const struct args *args)
{
    bool removed = false;
    struct err err;

    if (args_refuse(args, "all", "with --saved") || args_refuse(args, "port", "with --saved") ||
        args_refuse(args, "unless-alive", "with --saved"))
        return EXIT_USAGE;
    if (geteuid() != 0) {
        (void)err_set(&err, ERR_DENIED, "--saved needs root; use sudo");
        return command_failed(&err);
    }
    if (setup_clean_saved_rules(&removed, &err))
        return command_failed(&err);
    if (output_is_json(args))
        print_release(removed);
    else if (!removed)
        printf("no saved firewall contains weft's rules\n");
    return EXIT_DONE;
}

/* While one agent hands over to the next, no keeper holds the lock of the rules of iptables. */
static bool is_agent_listening(const struct args *args)
{
    const char *path = args_path(args, "socket", "WEFT_AGENT_SOCKET", SOCKET_PATH);
    struct err ignored;
    int fd = unix_connect(str_from(path), SOCK_STREAM | SOCK_NONBLOCK, &ignored);

    if (fd >= 0)
        (void)close(fd); /* nothing was sent */
    return fd >= 0;
}

static int release_run(const struct args *args)
{
    bool all = args_has(args, "all"), removed;
    struct err err = {0};

    if ((args_has(args, "state-dir") && !all) || (args_has(args, "socket") && !args_has(args, "port"))) {
        (void)err_set(&err, ERR_INVALID, "--state-dir needs --all, and --socket needs --port");
        return command_failed(&err);
    }
    if (args_has(args, "saved"))
        return release_saved(args);
    if (args_has(args, "port"))
        return release_port(args, args_text(args, "port", NULL));
    if (capture_check_capability(&err))
        return command_failed(&err);
    if (args_has(args, "unless-alive") && is_agent_listening(args)) {
        removed = false;
    } else if (capture_release(all, &removed, &err) < 0) {
        if (err.code != ERR_CONFLICT || !args_has(args, "unless-alive"))
            return command_failed(&err);
        removed = false;
    } else if (all) {
        forget_ports(args, RETAINED_PORTS_FILE);
        forget_ports(args, CONTAINER_PORTS_FILE);
        if (backstop_release(&removed, &err) < 0)
            return command_failed(&err);
    }
    if (output_is_json(args))
        print_release(removed);
    else if (removed)
        printf("removed what a dead agent left: %s\n",
               all ? "redirects, guard, routes" : "redirects; the guard stays");
    return EXIT_DONE;
}

static int chown_run(const struct args *args)
{
    struct owner to = {0};
    struct err err;

    if (geteuid() != 0) {
        (void)err_set(&err, ERR_DENIED, "weft agent chown needs root; use sudo");
        return command_failed(&err);
    }
    if (owner_find_account(args_text(args, "user", OWNER_ACCOUNT), true, &to, &err) ||
        state_owner_set_agent(args_path(args, "state-dir", "WEFT_STATE_DIR", STATE_DIR), &to, &err))
        return command_failed(&err);
    return EXIT_DONE;
}

/* `arg` is the settings. */
static size_t list_service_ports(void *arg, uint16_t *ports, size_t max)
{
    return fallback_ports_list(arg, ports, max);
}

/* With settings that cannot be read the agent will not start: all the more the ports are closed. */
static int guard_run(const struct args *args)
{
    const char *config = args_path(args, "config-dir", "WEFT_CONFIG_DIR", CONFIG_DIR);
    char dir[4096];
    struct agent_settings s = {.capture = CAPTURE_AUTO, .config_dir = config, .state_dir = dir};
    struct capture_plan plan;
    struct err err = {0};
    int rc;

    (void)snprintf(dir, sizeof(dir), "%s/agent",
                   args_path(args, "state-dir", "WEFT_STATE_DIR", STATE_DIR));
    capture_plan_init(&plan);
    if (agent_settings_read(config, dir, SOCKET_PATH, NULL, &s, &err)) {
        log_warn("the guard goes by defaults: %s", err.text);
        plan.marks = capture_marks(guard_default_mask(dir));
    } else {
        plan.marks = s.marks;
        plan.outbound_port = s.outbound.port;
        plan.inbound_port = s.inbound.port;
    }
    if (capture_release_restored(&err) && err.code != ERR_CONFLICT)
        log_warn("old rules from a saved firewall stay until the agent starts: %s", err.text);
    rc = guard_restore(dir, s.capture, &(struct guard_fallback){list_service_ports, &s}, &plan, &err);
    agent_settings_done(&s);
    if (rc < 0 && err.code != ERR_CONFLICT)
        return command_failed(&err);
    if (output_is_json(args)) {
        struct output_object o;

        json_uint(output_begin(&o), "closedPorts", rc < 0 ? 0 : plan.inbound_count);
        output_end(&o);
    } else if (rc >= 0 && plan.inbound_count) {
        printf("guarded ports closed until an agent serves: %zu\n", plan.inbound_count);
    }
    return EXIT_DONE;
}

/* ---- commands ---- */

static const struct flag join_flags[] = {
    {"token-file", 'f', FLAG_TEXT,   "FILE",
     "Read the token from a file, or - for standard input (argv shows in ps)."                            },
    {"bundle",     'b', FLAG_TEXT,   "FILE",
     "Join without a connection, by a file of weft host bundle, or - for standard input."},
    {"name",       0,   FLAG_TEXT,   "NAME",
     "Name of this host in the mesh (default: its host name, with a number if that is taken and the host comes by a "
     "provider or by a token with --remove-after)."},
    {"address",    0,   FLAG_TEXT,   "IP",   "Address at which other hosts reach this one (default: the one that the server sees)."},
    {"state-dir",  0,   FLAG_TEXT,   "DIR",
     "Key and certificates go to DIR/agent (default /var/lib/weft, or $WEFT_STATE_DIR)."                  },
    OWNER_FLAG,
    {"wait",       0,   FLAG_TEXT,   "DURATION",
     "How long to wait for a server that is away or for the provider's token (default 30s), and for an operator who has to "
     "approve the host (default: until it is approved or refused)."},
    {"service", 0, FLAG_REPEATED, "NAME:PORT",
     "Offer a service, as [NAMESPACE/]NAME:PORT[:PROTOCOL]. This writes a file of services.d."},
    {"gateway", 0, FLAG_SWITCH, NULL,
     "Serve the Gateways that select istio: ingressgateway. This writes a file of services.d."},
    {"gateway-name", 0, FLAG_TEXT, "NAME",
     "Name and identity of that gateway, as [NAMESPACE/]NAME (default: gateway)."},
    {"start", 0, FLAG_SWITCH, NULL, "Enable and start weft-agent.service."},
    {"config-dir", 0, FLAG_TEXT, "DIR",
     "Folder of services.d, for --service and --gateway (default /etc/weft, or $WEFT_CONFIG_DIR)."},
    {"again",      0,   FLAG_SWITCH, NULL,   "Join again although this host is already a member."               },
    JSON_FLAG,
};

static const struct flag leave_flags[] = {
    {"yes", 'y', FLAG_SWITCH, NULL, "Do not ask before the last instance of a service goes."},
    {"force", 0, FLAG_SWITCH, NULL,
     "Leave although no server can be reached. An operator must then run weft host remove."},
    {"state-dir", 0, FLAG_TEXT, "DIR", "DIR/agent is deleted (default /var/lib/weft, or $WEFT_STATE_DIR)."},
    {"socket", 's', FLAG_TEXT, "PATH",
     "The agent's socket (default /run/weft/agent.sock, or $WEFT_AGENT_SOCKET)."},
    JSON_FLAG,
};

static const struct flag agent_flags[] = {
    {"config-dir", 0, FLAG_TEXT,   "DIR",
     "agent.ini and services.d/ (default /etc/weft, or $WEFT_CONFIG_DIR)."            },
    {"state-dir",  0, FLAG_TEXT,   "DIR",
     "Key, certificates, last good state (default /var/lib/weft, or $WEFT_STATE_DIR)."},
    {"socket",     0, FLAG_TEXT,   "PATH",
     "Socket of the local status pages (default /run/weft/agent.sock, or $WEFT_AGENT_SOCKET)."             },
    {"standalone", 0, FLAG_TEXT,   "DIR",
     "No server and no join: documents (*.yaml, *.json, *.ini), certs/, agent.ini and services.d/ "
     "are in DIR."                                                                    },
    {"replace",    0, FLAG_SWITCH, NULL,
     "Replace the agent that runs on this host, if there is one, without closing connections."},
    {"debug",      0, FLAG_SWITCH, NULL,   "Log every step."                          },
};

static const struct flag reload_flags[] = {
    JSON_FLAG,
    {"socket", 's', FLAG_TEXT, "PATH",
     "The agent's socket (default /run/weft/agent.sock, or $WEFT_AGENT_SOCKET)."},
};

static const struct flag confirm_flags[] = {
    JSON_FLAG,
    {"socket", 's', FLAG_TEXT, "PATH",
     "The agent's socket (default /run/weft/agent.sock, or $WEFT_AGENT_SOCKET)."},
};

static const struct flag hand_over_flags[] = {
    {"socket", 's', FLAG_TEXT, "PATH",
     "The agent's socket (default /run/weft/agent.sock, or $WEFT_AGENT_SOCKET)."},
};

static const struct flag guard_flags[] = {
    JSON_FLAG,
    {"config-dir", 0, FLAG_TEXT, "DIR",
     "Folder of agent.ini, which sets the capture method, and of services.d/ (default /etc/weft, or $WEFT_CONFIG_DIR)."           },
    {"state-dir",  0, FLAG_TEXT, "DIR",
     "DIR/agent/guard.json lists the ports (default /var/lib/weft, or $WEFT_STATE_DIR)."},
};

static const struct flag rules_flags[] = {
    JSON_FLAG,
    {"guarded",    0, FLAG_SWITCH, NULL,  "Print the rules for services that are STRICT or have a policy."},
    {"config-dir", 0, FLAG_TEXT,   "DIR", "agent.ini and services.d/ (default /etc/weft, or $WEFT_CONFIG_DIR)."},
    {"state-dir",  0, FLAG_TEXT,   "DIR", "Services of weft service add (default /var/lib/weft, or $WEFT_STATE_DIR)."},
};

static const struct flag resolved_flags[] = {
    {"config-dir", 0, FLAG_TEXT, "DIR",
     "Folder of agent.ini, which sets the DNS port (default /etc/weft, or $WEFT_CONFIG_DIR)."        },
    {"state-dir",  0, FLAG_TEXT, "DIR",
     "DIR/agent/agent.json has the domain of the mesh (default /var/lib/weft, or $WEFT_STATE_DIR)."     },
    {"remove",     0, FLAG_SWITCH, NULL, "Remove this configuration."                                              },
};

static const struct flag chown_flags[] = {
    {"user", 'u', FLAG_TEXT, "NAME", "The agent's account (default weft)."},
    {"state-dir", 0, FLAG_TEXT, "DIR", "The state folder (default /var/lib/weft, or $WEFT_STATE_DIR)."},
};

static const struct flag setup_flags[] = {
    {"remove", 0, FLAG_SWITCH, NULL, "Remove the drop-in, and weft's rules from saved firewalls. The limit stays until the next boot."},
};

static const struct flag release_flags[] = {
    JSON_FLAG,
    {"all",          0, FLAG_SWITCH, NULL,
     "Remove the guard and the routes too: guarded ports are then open to everybody."},
    {"unless-alive", 0, FLAG_SWITCH, NULL,
     "If an agent is running, do nothing and exit with code 0."             },
    {"saved", 0, FLAG_SWITCH, NULL,
     "Remove weft's rules from saved firewalls, such as /etc/nftables.conf, and change nothing in the kernel."},
    {"port", 0, FLAG_TEXT, "PORT",
     "Have the running agent open a former port, one whose document was deleted, or one that an edit took from under a policy."},
    {"socket", 's', FLAG_TEXT, "PATH",
     "The agent's socket, for --port (default /run/weft/agent.sock, or $WEFT_AGENT_SOCKET)."},
    {"state-dir", 0, FLAG_TEXT, "DIR",
     "State of the agent, for --all (default /var/lib/weft, or $WEFT_STATE_DIR)."},
};

const struct command agent_commands[] = {
    {"join", "[flags] [TOKEN | ADDRESS]", "Join this host to the mesh.",
     "weft token create prints a token on the server. The host authenticates the server by the pin in the token. It is read from\n"
     "the command line, a file, standard input, $WEFT_JOIN_TOKEN, or the systemd credential weft.join-token.\n"
     "On a member of the token's mesh, the command succeeds and does not spend the token.\n\n"
     "With --provider, the host needs no secret: it shows a token that its platform has signed, at the ADDRESS that weft address\n"
     "prints.\n\n"
     "  weft join weft1.... --service web:8080 --start\n  weft join --token-file /etc/weft/join-token\n"
     "  weft join weftmesh1.... --provider vault --id-token-command ./id-token.sh",
     join_flags, COUNT(join_flags), 0, 1, join_run},
    {"leave", "[flags]", "Take this host out of the mesh.",
     "Stops and disables the agent, has the server remove the host and revoke its certificates, removes the agent's rules,\n"
     "and deletes its keys and state. The host's programs are then reached directly: guarded ports are open. agent.ini and\n"
     "the services stay, for a later weft join. To let long requests end first, run weft drain --all.\n\n"
     "It warns if no other host serves a service that was called in the last week. If its input is a terminal, it then asks\n"
     "whether to go on, unless --yes, --force or -o json is given. Through ssh, use ssh -t to be asked.",
     leave_flags, COUNT(leave_flags), 0, 0, leave_run},
    {"agent run", "[flags]", "Run the data plane of this host in the foreground.",
     "Services are read from CONFIG/services.d/NAME.ini, and again on SIGHUP:\n\n"
     "  [service reviews]\n  port = 9080\n  protocol = http\n  version = v1\n\n"
     "Without a server, from files alone. They are reloaded when they change; if there is an error, the agent keeps the\n"
     "configuration that it has:\n\n"
     "  weft agent run --standalone /etc/weft/edge",
     agent_flags, COUNT(agent_flags), 0, 0, agent_run},
    {"agent reload", "[flags]", "Reload services.d, and access_log from agent.ini.",
     "If a file has an error, nothing changes and the exit code is 4. It is 6 if the server refuses a service, and 1 if\n"
     "agent.ini has other changes, which need a restart. Under systemd: systemctl reload weft-agent.",
     reload_flags, COUNT(reload_flags), 0, 0, reload_run},
    {"agent confirm", "[flags]", "Keep capturing all outbound connections of this host, or try it again.",
     "An agent that begins to capture all outbound connections undoes that after a minute, unless it has reached the server by\n"
     "a new connection. Run this command from a new login to keep it without a server. Where it was undone, the command starts\n"
     "it again for a minute: run it once more to keep it. weft status shows the state.",
     confirm_flags, COUNT(confirm_flags), 0, 0, confirm_run},
    {"agent hand-over", "[flags] UNIT", "Before a restart of UNIT, keep the running agent until the new one serves.",
     "The agent's unit runs it as ExecStop. If systemd is about to start UNIT again, as in systemctl restart, the agent keeps\n"
     "serving. Otherwise the command does nothing, and the agent drains its connections and stops.",
     hand_over_flags, COUNT(hand_over_flags), 1, 1, hand_over_run},
    {"agent rules", "[flags]", "Print the capture rules for this host without applying them.",
     "They follow from agent.ini, services.d, resolv.conf and the host's bridges, so the host need not have joined. The\n"
     "format is that of nft -f, or of iptables-restore where the agent would use iptables.",
     rules_flags, COUNT(rules_flags), 0, 0, preview_rules_run},
    {"agent guard", "[flags]", "Close the guarded ports of this host until an agent serves.",
     "weft-guard-boot.service runs it at boot, before the network is up: ports that were STRICT or had a policy when an\n"
     "agent last ran refuse connections. While an agent is running, the command changes nothing.",
     guard_flags, COUNT(guard_flags), 0, 0, guard_run},
    {"agent release", "[flags]", "Remove orphaned redirects that a dead agent left on this host.",
     "The agent's unit runs it whenever the agent has ended; weft-guard.service runs it at boot, each minute, and when the\n"
     "agent's unit has failed permanently. If there are none, the command succeeds. While an agent is running, it changes\n"
     "nothing (exit code 5), except with --port or --saved. Without --all, guarded ports stay closed and virtual addresses are refused.",
     release_flags, COUNT(release_flags), 0, 0, release_run},
    {"agent resolved", "[flags]", "Configure systemd-resolved to resolve mesh names.",
     "Creates a link weft0 whose nameserver for the mesh's domains is the agent. Needs root. The agent's unit runs it at\n"
     "each start, and so does an agent that runs as root. On a host without systemd-resolved, the command does nothing.",
     resolved_flags, COUNT(resolved_flags), 0, 0, resolved_run},
    {"agent chown", "[flags]", "Give the agent's files to its account.",
     "weft-agent.service runs it as root before each start. The account gets the state folder, or only agent/ in it if the\n"
     "machine has a server. No link in the folder is followed.",
     chown_flags, COUNT(chown_flags), 0, 0, chown_run},
    {"agent setup", "[flags]", "Make the changes to this host for which the agent needs root.",
     "weft-host.service runs it when the agent asks. It raises a small limit for connection tracking, adds or removes the\n"
     "drop-in for the drain at a shutdown, and tells the agent which saved firewalls contain weft's rules.",
     setup_flags, COUNT(setup_flags), 0, 0, setup_run},
};
const size_t agent_command_count = COUNT(agent_commands);
