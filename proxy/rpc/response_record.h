/* Copies of the responses of weft's own APIs, which the end-to-end tests compare with the OpenAPI
 * files (test/harness/openapi.py). Nothing is recorded unless WEFT_RECORD_RESPONSES names a folder.
 *
 * Each copy is a file with the mode 0600: a line "API METHOD PATH STATUS BYTES TYPE", and the body
 * if that is JSON or events. Responses that differ only in numbers, or in strings with digits,
 * share one file, so that polling adds none.
 *
 * A request that has succeeded is copied likewise, into a file whose name begins with "request": a
 * line "API METHOD TARGET CLIENT BYTES", where the client is "weft" or "other", and the body.
 *
 * Errors: a response that cannot be written is left out.
 */
#pragma once

#include "proxy/rpc/serve.h"

/* Record a body, or a part of a stream, if the request has an `api`. */
void response_record(const struct serve_request *r, const struct http_head *head, struct str body);
