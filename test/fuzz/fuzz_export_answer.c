/* A collector's response: one byte chooses the status and the protocol, then come "name:value"
 * lines, an empty line and the body. What must hold: the wait is bounded, and the reason printable.
 */
#include <stdint.h>
#include <stdlib.h>

#include "mesh/base/printable.h"
#include "proxy/http/export_answer.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const unsigned statuses[] = {200, 400, 429, 503};
    struct str rest = {(const char *)data, size}, line, name;
    struct export_answer answer;
    struct http_head h;
    struct arena a;

    if (size == 0)
        return 0;
    arena_init(&a);
    http_head_init(&h, &a, false);
    h.status = statuses[data[0] & 3];
    rest = str_sub(rest, 1, rest.n);
    while (h.count < 100 && str_cut(&rest, '\n', &line) && str_cut(&line, ':', &name))
        http_add(&h, name, line);
    answer = export_answer_read(
        &(struct export_response){.head = &h, .body = rest, .is_grpc = (data[0] & 4) != 0});
    if (answer.wait_ms < 0 || answer.wait_ms > EXPORT_WAIT_MAX_MS)
        abort();
    for (rest = str_from(answer.reason); rest.n > 0;) {
        size_t n = printable_size(rest);

        if (n == 0)
            abort();
        rest = str_sub(rest, n, rest.n);
    }
    arena_done(&a);
    return 0;
}
