/* A server with two hosts, two operators and a document, for the fuzzers of its handlers.
 *
 * Starting it takes much longer than an input, so libFuzzer's inputs share one for a while. A
 * finding may then need earlier inputs, which FUZZ_TRACE shows. A replay starts one for each input.
 */
#pragma once

#include "test/fuzz/isolation.h"
#include "test/unit/fixtures/server_world.h"

#ifdef FUZZING
#define INPUTS_PER_SERVER 50
#else
#define INPUTS_PER_SERVER 1
#endif
#define INPUT_BYTES_MAX 16000u /* so that no send blocks */
#define LINES_MAX       16
#define TURNS_MAX       12 /* after which a client gives up */

static struct {
    struct server_world m;
    struct str host, other_host; /* the IDs of "one" with web and edge, and of "two" with db */
    struct client other_agent;
    struct sender viewer, editor; /* the editor has the namespace shop */
    unsigned inputs;
} mesh;

static void agent_say(struct client *c, struct str message)
{
    const char head[] = {0, 0, (char)(message.n >> 8), (char)message.n};

    (void)send(c->fd, head, sizeof(head), MSG_NOSIGNAL); /* the server may have closed it */
    (void)send(c->fd, message.p, message.n, MSG_NOSIGNAL);
    server_pass(&mesh.m, 60); /* publishing waits 50 ms */
}

static void agent_connect(struct client *c, struct str host)
{
    struct sender agent = sender_host(&mesh.m, host);

    agent.fields = "Upgrade: weft-sync/1\r\n";
    client_open(&mesh.m, c, server_request(&mesh.m, agent, "GET", "/v1/agent/stream", STR("")));
    PASS_UNTIL(&mesh.m, text_has(client_read(c), "\r\n\r\n"));
    fuzz_trace(host, buf_str(&c->in));
    buf_clear(&c->in);
}

static void mesh_close(void)
{
    client_close(&mesh.other_agent);
    server_close(&mesh.m);
}

/* Call it before each input. Returns true if the server is new. */
static bool mesh_prepare(void)
{
    struct server_world *m = &mesh.m;

    if (mesh.inputs++ % INPUTS_PER_SERVER != 0) {
        agent_say(&mesh.other_agent, STR("{\"type\":\"ping\"}"));
        return false;
    }
    if (mesh.inputs > 1)
        mesh_close();
    isolation_folder = "/tmp/weft-store-"; /* until the rest of its name is known */
    server_open(m);
    isolation_folder = m->w.dir;
    if (mesh.inputs == 1)
        atexit(mesh_close);
    mesh.host = server_add_host(m, "one", "web,edge");
    mesh.other_host = server_add_host(m, "two", "db");
    mesh.viewer = server_operator(m, "viewer", "view", NULL);
    mesh.editor = server_operator(m, "editor", "edit", "shop");
    server_apply(m, server_route_yaml(m, "web", 200, ""));
    agent_connect(&mesh.other_agent, mesh.other_host);
    agent_say(&mesh.other_agent,
              STR("{\"type\":\"hello\",\"features\":[\"drain\"],\"version\":\"" WEFT_VERSION
                  "\",\"services\":[{\"namespace\":\"default\",\"name\":\"db\",\"account\":\"db\","
                  "\"protocol\":\"http\",\"port\":8080,\"servicePort\":80}]}"));
    return true;
}

/* Replace the first `name` in a line, for a value that no seed can know. */
static struct str substitute(struct str line, const char *name, struct str value)
{
    size_t at;

    if (!str_find(line, str_from(name), &at))
        return line;
    return arena_printf(&mesh.m.w.arena, "%.*s%.*s%.*s", STR_ARG(str_sub(line, 0, at)),
                        STR_ARG(value), STR_ARG(str_sub(line, at + strlen(name), line.n)));
}

/* Wait a little for the response, and close the client. Returns the status, or 0. The response must
 * be no internal error, and must be JSON if it says so. */
static int64_t check_response(struct client *c, struct str request)
{
    int64_t status = 0;
    struct str all, body;
    struct node *root;
    struct arena a;
    size_t at;

    for (int i = 0; i < TURNS_MAX && !client_has_ended(c); i++)
        loop_turn(mesh.m.state.loop, 0);
    all = buf_str(&c->in);
    arena_init(&a);
    if (str_find(all, STR("\r\n\r\n"), &at)) {
        CHECK(str_int(str_sub(all, 9, 3), 100, 599, &status));
        body = str_sub(all, at + 4, all.n);
        fuzz_trace(request, arena_printf(&a, "%d %.*s", (int)status, STR_ARG(body)));
        if (status == 500 ||
            (c->has_ended && body.n > 0 && text_has(str_sub(all, 0, at + 2), "json\r\n") &&
             json_read(body, &a, &root, &mesh.m.w.err)))
            fail_msg("%.*s\n%.*s", STR_ARG(request), STR_ARG(all));
    }
    arena_done(&a);
    client_close(c);
    return status;
}
