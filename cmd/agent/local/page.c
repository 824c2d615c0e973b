#include "cmd/agent/local/page.h"

#include "cmd/agent/config/module.h"

const struct page *page_of_modules(size_t index)
{
    for (size_t i = 0; agent_modules[i]; i++) {
        for (const struct page *p = agent_modules[i]->pages; p && p->path; p++) {
            if (index-- == 0)
                return p;
        }
    }
    return NULL;
}
