#include "mesh/schema/missing_service.h"

#define SHORT_BYTES 4u /* in longer names, any two letters may differ */

/* NAME of NAMESPACE/NAME, NAME.NAMESPACE and NAME.NAMESPACE.svc.DOMAIN. Other names stay whole. */
static struct str bare_name(struct str name)
{
    struct str rest, first, ns, third;

    (void)str_cut(&name, '/', &ns); /* the namespace is optional */
    rest = name;
    if (!str_cut(&rest, '.', &first))
        return name;
    if (!str_cut(&rest, '.', &ns) || !str_next(&rest, '.', &third))
        return first;
    return str_eq(third, STR("svc")) || str_eq(third, STR("mesh")) ? first : name;
}

void missing_service_compare(struct missing_service *m, struct str name, struct str spelling)
{
    const struct str typed = bare_name(m->name), known = bare_name(name);
    /* Two swapped letters are a distance of 2, so that is allowed after a common first letter. */
    const size_t most =
        known.n > SHORT_BYTES || (known.n > 2 && str_starts(typed, str_sub(known, 0, 1))) ? 2 : 1;
    const size_t distance = str_distance(typed, known, most);

    if (spelling.n == 0)
        spelling = known;
    if (distance > most || distance >= typed.n || str_eq(spelling, m->name))
        return;
    if (m->nearest.n > 0 &&
        (distance > m->distance || (distance == m->distance && spelling.n >= m->nearest.n)))
        return;
    m->nearest = arena_str(m->arena, spelling);
    m->distance = distance;
}

struct str missing_service_text(const struct missing_service *m, struct str where)
{
    const struct str advice =
        m->nearest.n > 0 ? arena_printf(m->arena, "did you mean %.*s?", STR_ARG(m->nearest))
                         : STR("weft get services lists them");

    return arena_printf(m->arena, "there is no service %.*s%.*s; %.*s", STR_ARG(m->name),
                        STR_ARG(where), STR_ARG(advice));
}
