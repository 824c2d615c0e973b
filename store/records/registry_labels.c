#include "store/records/registry.h"

#include "mesh/schema/model.h"

bool registry_workload_has(const struct registry_workload *w, const struct labels *wanted)
{
    for (size_t i = 0; i < wanted->count; i++) {
        size_t k = 0;

        while (k < w->label_count && !(str_eq(w->labels[k].name, wanted->items[i].key) &&
                                       str_eq(w->labels[k].value, wanted->items[i].value)))
            k++;
        if (k == w->label_count)
            return false;
    }
    return true;
}
