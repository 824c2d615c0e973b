/* The problems of stored documents that weft apply would refuse as unsafe (mesh/format/findings.h).
 *
 * Flow:      they are searched when somebody asks, and kept until documents or workloads change.
 * Threads:   the server's loop.
 */
#pragma once

struct problems;
struct server_state;

struct unsafe_documents *unsafe_documents_new(struct server_state *s);
void unsafe_documents_free(struct unsafe_documents *u); /* NULL is fine */
void unsafe_documents_problems(struct unsafe_documents *u, struct problems *p);
