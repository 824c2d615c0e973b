/* A response header by which an agent reports that it could not connect to the application, so that
 * the request was not delivered. The caller's agent retries at another endpoint, whatever the
 * method, and uses this one last for a while.
 *
 * With another value, it refuses a request that has come on a kept connection while the service is
 * withdrawn (proxy/worker/refusals.h). With a third, a deploy asks for the request on a new
 * connection (pinned.h). Neither is a failure of the endpoint.
 *
 * A second header marks the agent's other server errors, as when the application closes without a
 * response, so that a gateway can show its error page in their place.
 *
 * Flow:      in exchange.c, the receiving agent adds the header. The sending agent reads it in
 *            responses from agents, and strips it from all responses.
 * Source:    RFC 9110 section 9.2.2 allows a retry of a request that was not applied. Envoys are
 *            configured to send and to read the first header.
 */
#pragma once

#include "proxy/telemetry/outcome.h"

#define UNSENT_HEADER    "x-weft-unsent"
#define UNSENT_RECONNECT "reconnect" /* the third value */

struct endpoint;
struct exchange;
struct http_head;

void unsent_tell(const struct exchange *x, enum outcome why, struct http_head *answer);
/* Is the request to be reset instead of answered? A caller that dialled an address of this host
 * would have lost its connection with an application that has stopped or that closes without a
 * response, and a balancer then tries another host. */
bool unsent_resets(const struct exchange *x, enum outcome why);
/* Is a gRPC call to be refused as unprocessed? A client that balances its calls then repeats it at
 * another instance, because it is also told to leave this connection. */
bool unsent_refuses_stream(const struct exchange *x, enum outcome why);
/* Does the response carry the header, and is another endpoint or a later try left? */
bool unsent_is_reported(struct exchange *x);
/* Is the request to be refused because its service is withdrawn or in a deploy? */
bool unsent_refuses(const struct exchange *x);
/* Does the response refuse a request for that reason? `from` may be NULL. */
bool unsent_is_refusal(const struct endpoint *from, const struct http_head *answer);
/* Is the refusal about the connection, and not about the endpoint? */
bool unsent_needs_new_connection(const struct endpoint *from, const struct http_head *refusal);
/* Remove both headers from an endpoint's response. Returns true if its agent has written the
 * response, and not the application. */
bool unsent_strip(const struct exchange *x, struct http_head *answer);
