#include "mesh/schema/by_address.h"

bool by_address_is_monitor(struct str monitors, struct str name, struct str ns, struct str host)
{
    struct str item, first;

    while (str_next(&monitors, ',', &item)) {
        item = str_trim(item);
        if (item.n > 0 && (str_eq(item, name) || str_eq(item, host)))
            return true;
        if (str_cut(&item, '.', &first) && str_eq(first, name) && str_eq(item, ns))
            return true;
    }
    return false;
}
