#include "cmd/cli/token_file.h"

#include <ctype.h>

#include "mesh/format/encoding.h"

void token_file_clean(struct buf *text)
{
    bool is_comment = false;

    encoding_convert(text);
    for (size_t i = 0; i < text->n; i++) {
        const char c = text->p[i];

        if (c == '\n' || c == '\r')
            is_comment = false;
        else if ((c == '#' || c == ';') && (i == 0 || isspace((unsigned char)text->p[i - 1])))
            is_comment = true;
        if (is_comment)
            text->p[i] = ' ';
    }
}
