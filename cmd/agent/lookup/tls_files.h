/* Certificates that rules name beside those of the mesh (snapshot.h, struct tls_material): files,
 * read when a rule is applied and again when they change, and texts of Credentials.
 *
 * Flow:      agent.c shows every snapshot before the proxy gets it, and again when the proxy has it; what was read
 *            goes to proxy_set_creds under the material's key, and is dropped when two in force did not need it.
 * Errors:    are logged once, with the file; requests that need it fail until it is there. A file
 *            that becomes unusable leaves the last good one in force.
 * Threads:   the control thread. Files are examined every TLS_FILES_LOOK_MS and read on other threads, because
 *            their mount may hang.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

struct creds;
struct loop;
struct proxy;
struct snapshot;
struct tls_files;

struct tls_files *tls_files_new(struct loop *l, struct proxy *p);
void tls_files_free(struct tls_files *f); /* NULL is fine */

/* Read what this snapshot needs and was not read yet. */
void tls_files_need(struct tls_files *f, const struct snapshot *s);
/* Until this call, tls_files_need() waits for slow files. It fails if a file system has not answered. */
int tls_files_begin_serving(struct tls_files *f, struct err *err);
/* It is in force: look after what it needs. What neither it nor the one before it needs is dropped: requests under way may
 * still try again by the one before. */
void tls_files_keep(struct tls_files *f, const struct snapshot *s);

/* `source` names the file or the Credential. `c` is in force, and NULL if nothing could ever be read.
 * `failure` says why the last read has failed, or is NULL. */
typedef void tls_files_fn(void *arg, struct str source, const struct creds *c, const char *failure);
/* Call `fn` for what the snapshot in force uses. `f` may be NULL. */
void tls_files_each(const struct tls_files *f, tls_files_fn *fn, void *arg);

#define TLS_FILES_LOOK_MS 5000
