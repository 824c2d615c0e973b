#include "cmd/agent/ports/fallback_ports.h"

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/ports/container_ports.h"
#include "cmd/agent/ports/port_owners.h"
#include "cmd/agent/ports/retained_ports.h"
#include "cmd/agent/ports/ssh_ports.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"

struct list {
    uint16_t *ports;
    size_t count, max;
    uint8_t is_passed[(UINT16_MAX + 1) / 8]; /* a bit for each port that is listed or stays open */
};

static const struct state_file ssh_file = {
    .name = "ssh-ports.json",
    .max_bytes = LIMIT_API_BODY_BYTES,
    .if_unusable = "only port 22 is known to be that of sshd",
    .if_unsaved = "at a boot, only port 22 is known to be that of sshd",
    .is_array = true,
};

/* An empty list is not saved: sshd starts after the agent, and stops before it. */
void fallback_ports_note_ssh(struct state_dir *files, const struct ssh_ports *ssh)
{
    uint16_t ports[SSH_PORTS_MAX];
    const size_t count = ssh_ports_list(ssh, ports);
    struct buf text;
    struct json_writer w = json_writer(&text);

    if (count == 0)
        return;
    buf_init(&text, ssh_file.max_bytes);
    json_array(&w, NULL);
    for (size_t i = 0; i < count; i++)
        json_uint(&w, NULL, ports[i]);
    json_end(&w);
    (void)state_file_update(files, &ssh_file, &text, NULL); /* it reports a failure */
    buf_done(&text);
}

static void leave_open(struct list *l, uint16_t port)
{
    l->is_passed[port / 8] |= (uint8_t)BIT(port % 8);
}

static void add(struct list *l, uint16_t port)
{
    if (port && l->count < l->max && !(l->is_passed[port / 8] & BIT(port % 8)))
        NEXT_SLOT(l->ports, l->count, l->max) = port;
    leave_open(l, port);
}

/* Passes each number of a file that is a list of ports to `use`. */
static void read_ports(struct state_dir *files, const struct state_file *f, struct list *l,
                       void (*use)(struct list *l, uint16_t port))
{
    struct state_json saved;
    const struct node *root = state_file_load(files, f, &saved);
    uint64_t port;

    for (const struct node *n = root ? root->first : NULL; n; n = n->next) {
        if (str_uint(n->text, 1, UINT16_MAX, &port))
            use(l, (uint16_t)port);
    }
    state_json_done(&saved);
}

static void leave_ssh_open(struct list *l, struct state_dir *files)
{
    struct ssh_ports *ssh = ssh_ports_new();
    uint16_t ports[SSH_PORTS_MAX];

    for (size_t i = ssh_ports_list(ssh, ports); i > 0; i--)
        leave_open(l, ports[i - 1]);
    ssh_ports_free(ssh);
    leave_open(l, CAPTURE_SSH_PORT);
    read_ports(files, &ssh_file, l, leave_open);
}

static void add_declared(struct list *l, const struct agent_settings *s)
{
    struct local_set local;
    struct findings f;
    struct arena a;

    arena_init(&a);
    findings_init(&f, &a);
    if (services_read(s->config_dir, s, &(struct addr){0}, &a, &local, &f))
        log_warn("services.d has errors: weft agent run lists them");
    for (size_t i = 0; i < local.service_count; i++) {
        const struct local_service *service = &local.services[i];

        if (agent_captures_port(service))
            add(l, service->port);
        else if (service->listen.family)
            add(l, service->app.port);
    }
    arena_done(&a);
}

static struct state_file list_file(const char *name)
{
    return (struct state_file){.name = name,
                               .max_bytes = LIMIT_APPLY_BYTES,
                               .if_unusable = "only the ports of services.d are known",
                               .is_array = true};
}

static void add_saved(struct list *l, struct state_dir *files)
{
    const struct state_file owners_file = list_file(RETAINED_PORTS_FILE);
    const struct state_file containers_file = list_file(CONTAINER_PORTS_FILE);
    struct port_owners owners = {0};
    struct state_json saved;

    port_owners_read(&owners, state_file_load(files, &owners_file, &saved));
    for (size_t i = 0; i < owners.count; i++)
        add(l, owners.items[i].port);
    port_owners_done(&owners);
    state_json_done(&saved);
    read_ports(files, &containers_file, l, add);
}

size_t fallback_ports_list(const struct agent_settings *s, uint16_t *ports, size_t max)
{
    struct state_dir *files = state_dir_new(s->state_dir);
    struct list l = {.ports = ports, .max = max};

    leave_ssh_open(&l, files);
    add_declared(&l, s);
    add_saved(&l, files);
    state_dir_free(files);
    return l.count;
}
