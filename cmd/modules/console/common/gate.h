/* What stands between a browser and the API: links, sessions, and the files of the page. It is the
 * same on the loopback port of `weft console` and on the server's TLS port.
 *
 * Flow:      a link has a code in its fragment, which the page exchanges once for a session
 *            (POST /console/session). A session has two secrets: a cookie that scripts cannot read,
 *            and a key that the page sends in the header GATE_HEADER. Browsers send a cookie to
 *            every port of a machine, so the cookie alone opens only the files of the page.
 *            The gate has no roles: the API judges each request by the session's credential.
 * Ownership: sessions are in memory. Of their secrets only hashes are kept.
 * Threads:   one.
 * Limits:    GATE_SESSIONS_MAX links and sessions. A credential has GATE_SESSIONS_EACH, and a
 *            further one replaces its oldest.
 */
#pragma once

#include "mesh/base/buf.h"
#include "proxy/rpc/serve.h"

#define GATE_HEADER     "weft-console"
#define GATE_LINK_MS    (15 * 60000ll)
#define GATE_SESSION_MS (12 * 3600000ll)
/* Limit (Hosts): Links and sessions of the console on a server. If exceeded: 413. */
#define GATE_SESSIONS_MAX 1024u
/* Limit (Hosts): Links and sessions of the console for one credential.
 * If exceeded: The oldest ends. */
#define GATE_SESSIONS_EACH 16u

struct gate;
struct loop;

/* With TLS, a session is bound to the host of its link. Without, the host must be loopback. */
struct gate *gate_new(struct loop *l, bool has_tls);
void gate_free(struct gate *g); /* NULL is fine */

/* Called before the response when a browser presents the code of a link. `credential` is the
 * link's, or NULL if the code is refused. */
typedef void gate_sign_in_fn(void *arg, struct serve_request *r, const struct str *credential);
void gate_observe(struct gate *g, gate_sign_in_fn *fn, void *arg);

/* Append the URL of a new link to HOST:PORT. The credential is copied, and may be empty. */
int gate_link(struct gate *g, struct str authority, struct str credential, struct buf *url,
              struct err *err) MUST_USE;

/* Does the request come from the page, or ask for it? */
bool gate_is_for_console(const struct serve_request *r);
/* Is it a call of the API that a session may make? Only its head is looked at. The credential is
 * valid until the next call of the gate. */
bool gate_admits(struct gate *g, const struct serve_request *r, struct str *credential);
/* Returns true if the request is admitted. Otherwise it has been answered. */
bool gate_handle(struct gate *g, struct serve_request *r);
/* Answer with problem+json. */
void gate_refuse(struct serve_request *r, unsigned status, const char *detail);
