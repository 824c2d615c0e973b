#include "mesh/os/deputy.h"

#include <pthread.h>
#include <unistd.h>

#include "mesh/os/unix_socket.h"
#include "test/test.h"

static char sent[4 << 20];
/* A packet has 16,384 bytes of a body. The last size is that of a large table of iptables. */
static const size_t sizes[] = {0, 1, 16384, 16385, 32768, 32769, sizeof(sent)};

/* After a failure, the reader finds the connection closed. */
static void *write_bodies(void *arg)
{
    const int socket = *(const int *)arg;

    for (size_t i = 0; i < COUNT(sizes); i++) {
        if (deputy_write(socket, 1, (struct deputy_head){0}, (struct str){sent, sizes[i]}, -1))
            break;
    }
    (void)close(socket);
    return NULL;
}

TEST(a_body_arrives_whole_even_if_it_is_larger_than_the_sockets_buffer)
{
    static int pair[2];
    pthread_t writer;
    struct err err;

    for (size_t i = 0; i < sizeof(sent); i++)
        sent[i] = (char)(i % 127);
    CHECK_INT(unix_pair(SOCK_SEQPACKET, pair, &err), 0);
    CHECK_INT(pthread_create(&writer, NULL, write_bodies, &pair[0]), 0);
    for (size_t i = 0; i < COUNT(sizes); i++) {
        struct deputy_head head;
        struct buf got;

        buf_init(&got, DEPUTY_BODY_BYTES);
        CHECK_INT(deputy_read(pair[1], 1, &head, &got, NULL), 0);
        CHECK(str_eq(buf_str(&got), (struct str){sent, sizes[i]}));
        buf_done(&got);
    }
    CHECK_INT(pthread_join(writer, NULL), 0);
    CHECK_INT(close(pair[1]), 0);
}
