/* The queries by which a condition of an upgrade is judged.
 *
 * The facts are an object whose members are lists, such as `documents`. A query has alternatives,
 * separated by ';'. Each names a list, and then the terms that one item must all pass:
 *
 *     documents kind=Gateway spec.servers.tls; services ports.protocol=GRPC,HTTP2
 *
 *   PATH       is there, and is not empty, false or 0
 *   PATH=A,B   is one of these, in any case. An empty value matches a member that is absent.
 *   PATH~A,B   has a key or a text, at any depth, that contains one of these in any case
 *   PATH#N     is a list of at least N elements
 *
 * A path that crosses a list holds if it does for any element. An alternative without terms holds
 * for every item, and names none.
 *
 * An alternative that begins with "if" names nothing. The alternatives after it count only if it
 * or another "if" holds, or the facts lack its list.
 *
 * Ownership: results are in the arena.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/format/node.h"

struct upgrade_matches {
    struct node *names; /* a list of the items that match and have a name, each once */
    bool has_any;
    bool has_local;  /* one is in the list `machine` */
    bool lacks_list; /* the facts lack a list that the query names */
};

struct upgrade_matches upgrade_query_run(const struct node *facts, const char *query,
                                         struct arena *a);
