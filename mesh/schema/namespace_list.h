/* A list of namespaces with commas between them, as a credential or an annotation has it. */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define NAMESPACE_UNASSIGNED "weft-unassigned" /* of hosts that belong to no single one */

/* Refuse a namespace to which no credential may be limited. */
int namespace_list_check_team(struct str ns, struct str root_namespace, struct err *err) MUST_USE;

static inline bool namespace_list_has(struct str list, struct str ns)
{
    struct str one;

    while (str_next(&list, ',', &one)) {
        if (str_eq(str_trim(one), ns))
            return true;
    }
    return false;
}

/* The same for a limit, where an empty list means that there is none. */
static inline bool namespace_list_allows(struct str list, struct str ns)
{
    return list.n == 0 || namespace_list_has(list, ns);
}

/* The namespace to which a document belongs. A Namespace belongs to itself. */
static inline struct str namespace_of_document(struct str kind, struct str ns, struct str name)
{
    return str_eq(kind, STR("Namespace")) ? name : ns;
}
