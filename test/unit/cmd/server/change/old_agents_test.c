/* Changes that are refused while an agent of an earlier release is connected. */
#include "cmd/server/change/old_agents.h"

#include "cmd/server/session/session.h"
#include "test/unit/fixtures/server_world.h"

#define BORROWER(name, port)                                                                       \
    "{apiVersion: v1, kind: Service, metadata: {name: " name ", annotations: "                     \
    "{weft/destination-rules-of: web}}, spec: {ports: [{port: " port "}]}}"

static void connect_old_agent(struct server_world *m, struct client *c)
{
    static const char hello[] =
        "{\"type\":\"hello\",\"version\":\"0.8.0\",\"addressIsSet\":false,\"services\":[]}";
    const char head[] = {0, 0, 0, (char)strlen(hello)};
    struct sender agent = sender_host(m, server_add_host(m, "old", "web"));

    agent.fields = "Upgrade: weft-sync/1\r\n";
    client_open(m, c, server_request(m, agent, "GET", "/v1/agent/stream", STR("")));
    PASS_UNTIL(m, text_has(client_read(c), "\r\n\r\n"));
    client_send(c, (struct str){head, sizeof(head)});
    client_send(c, str_from(hello));
    PASS_UNTIL(m, text_has(client_read(c), "\"seq\":1"));
}

TEST(no_service_begins_to_borrow_rules_that_an_agent_would_ignore)
{
    struct server_world m;
    struct client old;

    server_open(&m);
    server_apply(&m, BORROWER("web-v1", "80"));
    connect_old_agent(&m, &old);
    server_apply(&m, BORROWER("web-v1", "81"));
    server_change(&m);
    CHECK_INT(server_commit(&m, BORROWER("web-v2", "80")), CHANGE_INVALID);
    CHECK(text_has(m.change.findings.first->detail, "without the DestinationRules of web"));
    client_close(&old);
    PASS_UNTIL(&m, sessions_count(&m.state) == 0);
    server_apply(&m, BORROWER("web-v2", "80"));
    server_close(&m);
}
