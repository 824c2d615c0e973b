/* Stories of a connection of TLS 1.2 between two proxies whose key is nearly used up. Either side
 * replaces it by itself, and no request fails. */
#include "proxy/downstream/conn.h"
#include "proxy/wire/tls_parts.h"
#include "test/world/party.h"

/* The session of the first connection that speaks HTTP, or NULL. */
static struct tls *session_of(struct world *w, bool of_host)
{
    struct list_node *head = of_host ? &w->host.worker->conns : &w->caller.worker->upstreams;

    for (struct list_node *at = head->next; at != head; at = at->next) {
        struct codec *codec = of_host ? CONTAINER(at, struct conn, link)->client.codec
                                      : CONTAINER(at, struct upstream, link)->codec;

        if (codec && codec->io.tls)
            return codec->io.tls;
    }
    return NULL;
}

static void replace_connection(struct world *w, bool by_host, bool is_h2)
{
    struct party *caller, *app;
    struct tls *session;

    app_speaks(w, is_h2);
    caller = party_call(w, true);
    party_ask(caller, "GET", "/first", "", 0);
    app = party_meet(w, is_h2);
    party_hear_request(app, "GET", "/first", "", 0);
    party_answer(app, 1, 200, "one", 3);
    party_hear_answer(caller, 1, 200, "one", 3);
    settle(w);
    session = session_of(w, by_host);
    if (!session)
        broken(w, "the connection was not kept");
    session->blocks_sent = TLS_KEY_BLOCKS_RENEW;
    party_ask(caller, "GET", "/last", "", 0);
    party_hear_request(app, "GET", "/last", "", 0);
    party_answer(app, 3, 200, "two", 3);
    party_hear_answer(caller, 3, 200, "two", 3);
    if (!UNTIL(w, session_of(w, by_host) == NULL, PATIENCE, 1))
        broken(w, "the connection is still open");
    hang_up(caller->e);
}

STORY(the_caller_replaces_a_connection_of_http1, IN_OWN_TLS)
{
    replace_connection(w, false, false);
}

STORY(the_caller_replaces_a_connection_of_http2, IN_OWN_TLS)
{
    replace_connection(w, false, true);
}

STORY(the_host_closes_a_connection_of_http1, IN_OWN_TLS)
{
    replace_connection(w, true, false);
}

STORY(the_host_closes_a_connection_of_http2, IN_OWN_TLS)
{
    replace_connection(w, true, true);
}
