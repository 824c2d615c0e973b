/* Reads what an ACME authority says beside the steps of an order: when to ask again, why it
 * refuses, and when to renew. Pure functions.
 *
 * Units:  times are of the wall clock.
 * Source: RFC 8555, 6.6 and 6.7; RFC 9110, 10.2.3; RFC 9773.
 */
#pragma once

#include "mesh/base/buf.h"

struct arena;
struct http_head;
struct node;

#define ACME_WAIT_MAX_MS (7 * 86400000LL) /* the longest rate limit of Let's Encrypt */

/* The delay that Retry-After asks for, or 0. A date in it counts from the response's Date header,
 * or from now_ms if there is none. */
int64_t acme_retry_after_ms(const struct http_head *h, int64_t now_ms);

/* Whether a problem document, which may be NULL, has this type, such as "badNonce". */
bool acme_problem_is(const struct node *problem, const char *type);
/* One line with the detail, the type and the subproblems. `otherwise` stands in for all three. */
struct str acme_problem_text(const struct node *problem, struct str otherwise, struct arena *a);
/* The part of a problem that is about this host in particular, or NULL. */
const struct node *acme_problem_about(const struct node *problem, struct str host);

/* The moment in the suggested window at which to renew the certificate with this identifier. It is
 * spread evenly over certificates, and the same at every call. False if there is no valid window.
 */
bool acme_renewal_time(const struct node *info, struct str id, int64_t *at_ms) MUST_USE;
