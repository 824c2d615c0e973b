#include "cmd/agent/host/main_address.h"

static void observe(struct main_address *m, const struct address_facts *f)
{
    if (f->has_current) {
        m->was_held = true;
        m->was_source |= addr_same_ip(&f->source, &f->current);
        if (f->source.family)
            m->is_chosen = !m->was_source && addr_same_ip(&f->current, &f->joined);
    } else if (!m->is_lost) {
        m->lost_ms = f->now_ms;
    }
    m->is_lost = !f->has_current;
}

static bool takes_source(const struct main_address *m, const struct address_facts *f)
{
    if (!f->source.family || addr_same_ip(&f->source, &f->current) || m->is_chosen)
        return false;
    if (addr_same_ip(&f->source, &m->former))
        return true;
    if (!m->is_lost)
        return m->is_substitute && f->is_source_new;
    return f->is_source_new || !m->was_held || f->now_ms - m->lost_ms >= MAIN_ADDRESS_WAIT_MS;
}

struct addr main_address_next(struct main_address *m, const struct address_facts *f)
{
    bool is_return;

    observe(m, f);
    if (f->has_joined && !addr_same_ip(&f->joined, &f->current)) {
        *m = (struct main_address){.was_held = true};
        return f->joined;
    }
    if (!takes_source(m, f))
        return f->current;
    is_return = addr_same_ip(&f->source, &m->former);
    *m = (struct main_address){.was_held = true,
                               .was_source = true,
                               .is_substitute = m->was_held && !f->is_source_new && !is_return,
                               .former = m->is_lost ? f->current : (struct addr){0}};
    return f->source;
}
