#include "proxy/downstream/relay.h"

#include "mesh/snapshot/extension.h"

bool relay_is_needed(const struct listener *l)
{
    for (size_t i = 0; i < l->extension_count; i++) {
        if (l->extensions[i]->module.is_network)
            return true;
    }
    return false;
}

bool relay_misses_extension(const struct listener *then, const struct listener *now)
{
    for (size_t i = 0; i < now->extension_count; i++) {
        bool is_missed = now->extensions[i]->module.is_network;

        for (size_t k = 0; is_missed && k < then->extension_count; k++)
            is_missed = !str_eq(then->extensions[k]->digest, now->extensions[i]->digest);
        if (is_missed)
            return true;
    }
    return false;
}
