#include "mesh/schema/namespace_list.h"

int namespace_list_check_team(struct str ns, struct str root_namespace, struct err *err)
{
    if (str_eq(ns, root_namespace))
        return err_set(err, ERR_INVALID,
                       "documents in the root namespace %.*s apply to the whole mesh; to allow "
                       "that, write '*'",
                       STR_ARG(ns));
    if (str_eq(ns, STR("mesh")))
        return err_set(err, ERR_INVALID,
                       "the services of a namespace \"mesh\" would have the names NAME.mesh of "
                       "all others; choose another");
    if (str_eq(ns, STR(NAMESPACE_UNASSIGNED)))
        return err_set(err, ERR_INVALID,
                       "hosts of any team can be in the namespace " NAMESPACE_UNASSIGNED
                       "; choose another");
    return 0;
}
