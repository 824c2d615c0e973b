/* An agent's registrations and reports at the server. A line is a message of the agent, or else
 * "/TARGET [BODY]", a request of a viewer that stays open until the next one. $NUMBER stands for
 * the number of the server's last query, and $OTHER for the ID of another host.
 *
 * Besides the checks of server.h: the server sends only valid messages, the host gets no service
 * without a grant, and the other host keeps its own. */
#include "test/fuzz/isolation.h"

#include "mesh/catalog/message.h"
#include "test/fuzz/server.h"
#include "test/fuzz/value_mutator.h"

#define PAUSE_MS 6000 /* between inputs, so that limits on rates refuse few */

struct conversation {
    struct client agent, viewer;
    size_t read_bytes;  /* of the agent's input */
    struct str request; /* of the viewer; empty: none is open */
    struct str number;
};

static void read_messages(struct conversation *c)
{
    struct world *w = &mesh.m.w;
    struct str rest = str_sub(client_read(&c->agent), c->read_bytes, SIZE_MAX);
    struct message m;

    while (rest.n > 4) {
        const size_t n = fuzz_number(&rest, 4);
        const struct str text = arena_str(&w->arena, fuzz_bytes(&rest, n));

        if (text.n < n)
            return;
        c->read_bytes += 4 + n;
        fuzz_trace(STR("message"), text);
        WORLD_OK(w, message_decode(text, MESSAGE_FROM_SERVER, &w->arena, &m, &w->err));
        CHECK(m.type != MESSAGE_UNKNOWN);
        if (m.type == MESSAGE_REQUESTS)
            c->number = node_text(m.root, "number");
    }
}

static void end_request(struct conversation *c)
{
    if (c->request.n > 0)
        check_response(&c->viewer, c->request);
}

static void begin_request(struct conversation *c, struct str line)
{
    struct server_world *m = &mesh.m;
    struct str body = line;
    const char *target = str_cstr(arena_str(&m->w.arena, fuzz_until(&body, ' ')));

    end_request(c);
    c->request = line;
    client_open(m, &c->viewer,
                server_request(m, mesh.viewer, body.n ? "POST" : "GET", target, body));
    server_pass(m, 0);
}

static void check_registry(void)
{
    size_t count;
    const struct registry_workload *all =
        registry_workloads_of(mesh.m.state.registry, mesh.host, &count);

    for (size_t i = 0; i < count; i++) {
        CHECK_STR(all[i].ns, "default");
        CHECK(str_has_word(STR("web edge"), all[i].service));
    }
    all = registry_workloads_of(mesh.m.state.registry, mesh.other_host, &count);
    CHECK(count == 1 && str_eq(all->service, STR("db")));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str rest = {(const char *)data, MIN(size, INPUT_BYTES_MAX)};
    struct conversation c = {.number = STR("0")};

    mesh_prepare();
    agent_connect(&c.agent, mesh.host);
    for (int i = 0; i < LINES_MAX && rest.n > 0 && !c.agent.has_ended; i++) {
        const struct str line = substitute(fuzz_until(&rest, '\n'), "$OTHER", mesh.other_host);

        if (str_starts(line, STR("/")))
            begin_request(&c, line);
        else
            agent_say(&c.agent, substitute(line, "$NUMBER", c.number));
        read_messages(&c);
        check_registry();
    }
    end_request(&c);
    client_close(&c.agent);
    server_pass(&mesh.m, PAUSE_MS / 2);
    server_pass(&mesh.m, PAUSE_MS / 2);
    return 0;
}
