/* The rows of the agent's pages, with what each takes in a POST, and the check of such a request.
 *
 * A name that the page does not take is refused if another page takes it, or if it resembles a name
 * that means something: ignoring it could turn a failure into a heartbeat, or a dry run into a
 * drain. Any other name, and a body of plain text, only gets a warning.
 */
#pragma once

#include "proxy/rpc/request.h"

struct agent_parts;
struct serve_request;

/* The parameters of all pages. */
struct page_query {
    struct str service, failure, level, reason;
    int64_t deadline_ms, wait_ms; /* -1 if absent */
    int64_t generation, port;
};

struct page_input {
    const struct request_member *query, *body; /* NULL: none */
    bool takes_service_keys;                   /* the body has keys of services.d instead */
    /* With or without this parameter, whatever the page does not take is refused. */
    const char *strict_with, *strict_without;
};

enum { FACE_SOCKET, FACE_ADMIN, FACE_METRICS, FACE_HEALTH, FACES };

#define ON(face) BIT(FACE_##face)

struct page {
    const char *path;
    unsigned faces;
    void (*read)(struct agent_parts *a, struct serve_request *r); /* NULL: it needs POST */
    const char *what;
    /* For a POST that fits `input`. NULL: the page changes nothing, and `read` answers it too. */
    void (*change)(struct agent_parts *a, struct serve_request *r, const struct page_query *q);
    const struct page_input *input;
};

/* Return the pages of all modules, and then NULL. admin.c has those of the core. */
const struct page *page_of_modules(size_t index);

extern const struct page_input page_takes_nothing, page_takes_level, page_takes_generation,
    page_takes_service, page_takes_drain, page_takes_undrain, page_takes_shutdown,
    page_takes_preview, page_takes_heartbeat, page_takes_port;

/* Fill in `out` with texts in `a`, and have the response carry the warnings. Returns false after
 * refusing the request. */
bool page_input_check(const struct page_input *input, struct serve_request *r, struct arena *a,
                      struct page_query *out);
