/* A page of a list. The request has `limit`, and `continue` from the response before; a response
 * has "continue" if more items follow.
 *
 * That token holds the key of the last item, so an item that exists throughout is listed exactly
 * once, whatever changes between two pages, and the server keeps no state.
 */
#pragma once

#include "cmd/server/api/call/api_call.h"

/* Limit (Servers): Items in a page of a list. If exceeded: 400. */
#define API_PAGE_MAX 5000u

struct api_page {
    size_t limit;
    struct str after; /* the last key of the page before; empty for the first */
    struct str next;  /* the token for the response; empty if this page is the last */
};

/* `limit` applies if the request has none. Returns false after responding with an error. */
bool api_page_read(struct api_call *c, size_t limit, struct api_page *out);
/* Record that more items follow the one with this key. */
void api_page_continue(struct api_call *c, struct api_page *p, struct str key);
/* The same two for a list of numbered rows, of which the newest is the first. *before is 0 for the
 * first page. */
bool api_page_read_numbered(struct api_call *c, struct api_page *out, int64_t *before);
void api_page_continue_before(struct api_call *c, struct api_page *p, int64_t number);
/* Find the page among all keys, which are sorted unless the page is the whole list. Returns the
 * index of its first key, and changes *count to its length. */
size_t api_page_cut(struct api_call *c, struct api_page *p, struct str *keys, size_t *count);
/* The same for items that are in the order of their keys. Only a few keys are made. */
typedef struct str api_page_key_fn(const void *items, size_t index, struct arena *a);
size_t api_page_cut_sorted(struct api_call *c, struct api_page *p, api_page_key_fn *key_of,
                           const void *items, size_t *count);
/* Like api_begin_list. */
struct json_writer *api_page_begin(struct api_call *c, const struct api_page *p);
