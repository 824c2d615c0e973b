/* The rows of the agent's pages. admin.c has those of the core, and modules add their own. */
#pragma once

#include "mesh/base/buf.h"

struct agent_parts;
struct page_query;
struct serve_request;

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

/* A page that a server can ask for. */
struct report_page {
    const char *name;
    void (*write)(struct agent_parts *a, struct buf *out);
};

/* Return the pages of all modules, and then NULL. */
const struct page *page_of_modules(size_t index);
