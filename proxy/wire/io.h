/* Bytes to and from one peer: a non-blocking socket, plain or TLS, one end of an in-memory pair,
 * or a stream of a multiplexed connection (mux.h).
 *
 * Flow:      readiness is noted to the owner's task; the owner's step then calls io_read /
 *            io_write. Output is queued and written once per turn (the loop's flush list), many
 *            frames in one writev.
 * Ownership: embedded in the owner; io_close releases everything and detaches events. The owner is
 *            freed through loop_reap only.
 * Pressure:  the owner asks io_room before io_write, which always takes all. After io_room has
 *            returned 0, IO_NOTE_ROOM is noted when half of the pending bytes are gone. Reading
 *            pauses while the thread's budget is used up (budget.h).
 * Threads:   the owner's loop. A full TLS handshake runs on a crypto helper (crypto.h) and comes
 *            back as a note. Accounting: io->bytes_in / bytes_out count wire bytes.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/os/loop.h"
#include "proxy/wire/bytes.h"

struct tls;
struct crypto_job;
struct mux_stream;

enum io_step { IO_OK, IO_AGAIN, IO_EOF, IO_FAILED };

/* Notes to the owner's task, shifted left by io->note_shift. */
enum { IO_NOTE_READ = 1, IO_NOTE_WRITE = 2, IO_NOTE_ROOM = 4, IO_NOTE_BITS = 3 };

struct io {
    struct watch watch;
    struct task *task; /* the owner */
    unsigned note_shift;
    struct task pump;       /* private: takes readiness, writes, and notes the owner */
    struct flush flush;     /* private: writes at the end of the turn */
    struct tls *tls;        /* owned; NULL for plain */
    struct io *peer;        /* other end of an in-memory pair, or NULL */
    struct mux_stream *stream; /* owned; NULL unless input comes from a multiplexed connection */
    struct crypto_job *job; /* handshake under way on a helper */
    struct bytes cipher_in; /* partial records only; a pair: what its closed peer left */
    struct bytes plain_out; /* TLS: becomes records at the end of the turn */
    struct bytes out;       /* to the socket, or for the peer of a pair */
    struct list_node paused; /* in the budget's list */
    uint64_t bytes_in, bytes_out;
    uint64_t data_end; /* what bytes_out will be when the last byte of data is written */
    bool reads_much;   /* the last read was long */
    bool keeps_little; /* unsent data in the kernel is limited */
    bool connecting, eof_in, eof_sent, shutdown_wanted, failed, above_high, want_read;
    bool resets_at_crash;
    uint8_t mute;     /* enum mute_level (mute.h) */
    uint8_t mute_way; /* enum mute_way */
    bool was_probing; /* before it was muted */
    bool paired;      /* one end of a pair, also after the peer has closed */
    bool more;        /* the last io_read stopped at `max`: ask again without waiting for a note */
    bool notes_empty; /* note IO_NOTE_ROOM once when nothing is pending any more */
    bool write_needs_input; /* output waits for the socket to be read: tls_write_needs_input */
    bool job_done;    /* a helper's result waits for io_handshake */
    uint8_t job_step; /* that result, enum tls_step */
    uint8_t refusal;  /* tls_refusal of the session that io_close has freed */
    uint16_t flight_bytes; /* the first of `out` are of a handshake, and go in short packets */
    int error;        /* errno of the failure, 0 for TLS */
    int write_error;  /* output is dead; what the peer sent before may still be read, then the io
                         fails with this */
};

/* Takes the descriptor (non-blocking, CLOEXEC). Reading is not armed until io_want_read. */
void io_init(struct io *io, struct task *task, unsigned note_shift, int fd);
/* Gives a listening socket the options that its connections inherit: no delay, and a keep-alive
 * probe after five minutes. For these, io_accepted is io_init without a system call. */
void io_set_listener(int fd);
void io_accepted(struct io *io, struct task *task, unsigned note_shift, int fd);
/* Two ends in memory on one loop; no descriptor. Each owner has its own task. */
void io_pair(struct io *a, struct task *a_task, unsigned a_shift, struct io *b, struct task *b_task,
             unsigned b_shift);
/* Give the io to another owner (a sniffed connection becomes an HTTP codec or a tunnel). The struct
 * is moved: `from` is left closed. Buffered bytes and TLS go along. Not while a handshake is at a
 * helper. */
void io_move(struct io *to, struct io *from, struct task *task, unsigned note_shift);

/* Start connecting to a unix socket, "/path" or "@name"; not to one of this process's user.
 * IO_NOTE_WRITE tells when to ask io_connected. IO_FAILED at once sets io->error. */
enum io_step io_connect_socket(struct io *io, struct task *task, unsigned note_shift, struct str path);
/* Have the system probe a silent connection: after so many seconds, every so many, this often; 0 leaves a value to the
 * system. Harmless on an in-memory pair. */
void io_probe(struct io *io, int after_s, int every_s, int count);
/* Go on with a socket for which connect has been called; `error`: what it said, 0 or an errno. fd -1: there is none. */
enum io_step io_connecting(struct io *io, struct task *task, unsigned note_shift, int fd, int error);
enum io_step io_connected(struct io *io); /* IO_AGAIN, IO_OK, IO_FAILED (io->error) */

/* Take `tls` and speak through it from now on. `first` is ciphertext already read (a sniffed
 * ClientHello), moved from; may be NULL. Then call io_handshake on every IO_NOTE_READ until it is
 * not IO_AGAIN. */
void io_start_tls(struct io *io, struct tls *tls, struct bytes *first);
enum io_step io_handshake(struct io *io);
/* After a handshake that TLS refused, end the output behind the alert. Returns false if the socket
 * itself failed, or the alert is not out. From then on, io_read_raw reads what still arrives. */
bool io_shutdown_refused(struct io *io);
enum io_step io_read_raw(struct io *io, struct bytes *into, size_t max);

/* Append at most `max` bytes to `into`. IO_AGAIN when nothing is there now (reading is armed for
 * you). */
enum io_step io_read(struct io *io, struct bytes *into, size_t max, size_t *n);
/* Take all of `from`; written at the end of the turn. IO_FAILED if the io is dead (bytes are
 * dropped). */
enum io_step io_write(struct io *io, struct bytes *from);
enum io_step io_write_str(struct io *io, struct str s);
size_t io_pending(const struct io *io);
size_t io_room(struct io *io);       /* how much more should be written now */
size_t io_held(const struct io *io); /* the memory of its buffers */
static inline bool io_is_broken(const struct io *io)
{
    return io->failed || io->write_error;
}
void io_want_read(struct io *io, bool want); /* back-pressure: false stops reading the socket */
void io_push(struct io *io); /* write now, and not at the end of the turn */
void io_shutdown(
    struct io *io); /* after the pending bytes: close_notify and SHUT_WR; reading goes on */
bool io_is_shut(const struct io *io); /* shutdown has reached the socket */
void io_close(struct io *io);         /* now; unsent bytes are lost */
/* Close with RST (SO_LINGER 0), for refusals and cuts that must be seen as such; the other end of a pair fails with
 * ECONNRESET. */
void io_reset(struct io *io);
/* If this process dies, the kernel resets a plaintext connection instead of ending it cleanly. For
 * data that only the close delimits. */
void io_reset_at_crash(struct io *io);

/* The peer has ended its way: does it take no more from us either? Always known of a pair, a Unix socket, a proxy of the mesh
 * and a process of this host; another host's is known to have left when it answers with a reset. `dialled`: where the peer
 * connected to, if a redirect made it another address than ours. */
bool io_peer_has_left(const struct io *io, const struct addr *dialled);

/* The io whose socket and TLS session carry this one: itself, unless it is a stream. */
const struct io *io_carrier(const struct io *io);
static inline bool io_is_encrypted(const struct io *io)
{
    return io->tls || io->stream;
}
/* Has the key of the peer been revoked? A handshake on a helper checks this itself when it ends. */
bool io_is_revoked(const struct io *io);

struct str io_failure(const struct io *io); /* a sentence: errno or TLS reason */
/* These also answer after io_close, since a codec closes before its owner learns of the end. */
bool io_was_refused(const struct io *io); /* see tls_refusal */
enum err_cause io_failure_cause(const struct io *io);
bool io_local_addr(const struct io *io, struct addr *out);
bool io_peer_addr(const struct io *io, struct addr *out);
