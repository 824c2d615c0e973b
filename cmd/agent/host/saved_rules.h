/* weft's rules in a saved firewall, as `nft list ruleset` and iptables-save write them.
 *
 * Such a file loads at a boot, and `weft agent guard` then removes the stale rules. But the kernel
 * refuses the whole file while an agent owns a table that it names, and the file would close
 * guarded ports on a host that has left the mesh. So the agent reports it, and `weft agent release
 * --saved` removes the rules from it.
 *
 * Flow:      `root` is "", or a folder of a test. The agent cannot read the files of iptables, so
 *            weft-host.service lists those with weft's rules in a report (host_setup.h).
 * Threads:   the control thread, or a command.
 * Limits:    SAVED_RULES_BYTES; a larger file is not examined.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

#define SAVED_RULES_BYTES  (64u << 20)
#define SAVED_RULES_REPORT "/run/weft/saved-rules"

struct problems;
struct saved_rules;

/* Append `text` without weft's rules to `out`. False: a table or a chain of weft does not end. */
bool saved_rules_filter(struct str text, struct buf *out) MUST_USE;

/* ---- as root ---- */

/* Write the paths of the files that have weft's rules to SAVED_RULES_REPORT. */
int saved_rules_write_report(const char *root, struct err *err) MUST_USE;
/* Remove weft's rules from all files, and append a line with the path of each to `changed`. After
 * a failure it goes on with the next file. */
int saved_rules_remove(const char *root, struct buf *changed, struct err *err) MUST_USE;

/* ---- in the agent ---- */

struct saved_rules *saved_rules_new(const char *root); /* borrows the text */
void saved_rules_free(struct saved_rules *s);          /* NULL is fine, here and below */
/* Return a number that changes with the files that this user cannot read; 0 if there are none. */
uint64_t saved_rules_unreadable(struct saved_rules *s);
/* A file is read again only after it has changed. */
void saved_rules_problems(struct saved_rules *s, struct problems *p);
