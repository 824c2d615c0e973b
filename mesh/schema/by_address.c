#include "mesh/schema/by_address.h"

#include <ctype.h>

#include "mesh/base/addr.h"

bool by_address_is_for_metrics(struct str request_line)
{
    struct str method, path, target;

    if (!str_cut(&request_line, ' ', &method) || !str_eq(method, STR("GET")) ||
        !str_cut(&request_line, ' ', &target) || !str_next(&target, '?', &path))
        return false;
    for (size_t i = 0; i < path.n; i++) { /* no server can read it as another path */
        if (!isalnum((unsigned char)path.p[i]) && !str_has(STR("/_-"), path.p[i]))
            return false;
    }
    return str_ends(path, STR("/metrics")) || str_ends(path, STR("/prometheus"));
}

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

bool by_address_is_list(struct str monitors)
{
    struct str item;
    struct addr ip;

    while (str_next(&monitors, ',', &item)) {
        item = str_trim(item);
        if (item.n == 0 || addr_parse_ip(item, &ip))
            return false;
        for (size_t i = 0; i < item.n; i++) {
            if (!str_has(STR("abcdefghijklmnopqrstuvwxyz0123456789-."), item.p[i]))
                return false;
        }
    }
    return true;
}
