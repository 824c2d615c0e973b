/* The header Retry-After of a response.
 *
 * Source:    RFC 9110, section 10.2.3.
 */
#pragma once

#include "proxy/wire/http.h"

/* The delay that it asks for, up to `max_ms`, or 0. A date counts from the response's Date header,
 * or else from `now_ms` of the wall clock. */
int64_t retry_after_ms(const struct http_head *h, int64_t now_ms, int64_t max_ms);
