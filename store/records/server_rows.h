/* The servers of a mesh on etcd, at /server/ID.
 *
 * Flow:      cmd/server/peers has the writer store each server's row. The row of a removed server
 *            stays, so that it cannot enlist again. /former-epoch/EPOCH names servers whose place a
 *            recovery or a restore has taken.
 * Ownership: rows live in the arena of the call.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define SERVER_ROWS_PREFIX "/server/"

struct ledger_audit;
struct store;

struct server_row {
    struct str id, name, version;
    struct str advertise;  /* HOST:PORT[,...] for agents and operators */
    struct str link;       /* HOST:PORT for other servers */
    struct str first_link; /* as it was at first; empty while a writer of 0.3.0 keeps the row */
    int64_t enlisted_ms;   /* when the row was first written, on the wall clock */
    bool is_removed;
};

/* `audit` may be NULL. */
int server_row_put(struct store *s, const struct server_row *row, const struct ledger_audit *audit,
                   struct err *err) MUST_USE;
int server_row_list(struct store *s, struct arena *a, struct server_row **rows, size_t *count,
                    struct err *err) MUST_USE;
int server_rows_clear(struct store *s, struct err *err) MUST_USE;

int server_rows_supersede(struct store *s, struct str epoch, struct err *err) MUST_USE;
bool server_rows_is_superseded(struct store *s, struct str epoch); /* false if it cannot be read */
