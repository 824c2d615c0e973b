/* Responses of the API, and the parameters of its requests. */
#pragma once

#include "mesh/base/arena.h"
#include "proxy/rpc/serve.h"

struct findings;

void reply_json(struct serve_request *r, unsigned status, struct buf *body);
/* problem+json (RFC 9457) with one detail. */
void reply_problem(struct serve_request *r, unsigned status, const char *title, const char *detail);
/* The same, with the name of a cause as `code`. */
void reply_cause(struct serve_request *r, unsigned status, const char *detail,
                 enum err_cause cause);
void reply_err(struct serve_request *r, const struct err *err); /* status from the code */
void reply_findings(struct serve_request *r, unsigned status, const char *title,
                    const struct findings *f);
unsigned reply_status(enum err_code code);
/* One parameter of the query, percent-decoded into the arena; false if absent. */
bool reply_query(const struct serve_request *r, struct str name, struct arena *a,
                 struct str *value);
/* A segment of the path, percent-decoded; false if it has a blank or a control character. */
bool reply_segment(struct arena *a, struct str segment, struct str *value);
