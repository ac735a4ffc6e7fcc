/* A load generator. Each of N connections sends a batch of operations, waits for the replies, and sends the next batch.
 *
 * It has one thread, and connects only to 127.0.0.1. The same program measures every system, so that the results
 * compare servers and not client libraries. It has two protocols:
 *
 *   resp   A Redis command, given as words. The word __key__ becomes "key:" and 12 digits. The word __bit__ becomes a
 *          position of 9 digits in a string of 100 MB (100,000,000 and up). The word __score__ becomes 9 random
 *          digits. With --suffix, one more command (WAIT 1 0) ends every batch. The operations of the batch then count
 *          only when this command is answered with an integer of at least 1.
 *   grpc   etcd's own client protocol, written directly as HTTP/2 frames. Each operation is a stream, and each
 *          connection has --pipeline streams at a time. Headers use HPACK's dynamic table, as in a real client, so all
 *          requests but the first have only six bytes of headers.
 *
 * An operation that is answered with an error counts as an error, not as an operation. The latency is the time from the
 * sending of the batch to the arrival of the operation's reply. All latencies are kept, so percentiles are exact.
 * Operations of the warm-up count only in total_ops, by which the processor time is divided.
 *
 * With --pause, a connection waits so many seconds between its replies and its next batch. With --rate, batches arrive
 * at random moments (a Poisson process), whatever the server does: so many operations in a second. A batch takes the
 * connection that became free last, as in a pool, or waits for one. Its latency counts from its arrival. With several
 * ports, it goes to a random one.
 *
 * With --batches, each batch is drawn at random from a file. There, a batch is --pipeline RESP commands and a NUL byte.
 * --port may be repeated, which divides the connections evenly. So may --watch, which names a server process: the result
 * has the CPU time that the busiest one has used after the warm-up.
 *
 * With --step, which may be repeated, an operation takes several round trips. A step is a number, followed by so many
 * RESP commands. In them, __client__ becomes a number of the connection, and __random__ a number drawn for the
 * operation. An error or a nil fails the operation. Its latency covers all steps. __number__ becomes the number of a
 * key. With --mix 1, an operation is only one of the steps, drawn at random.
 *
 * With --reconnect 1, each batch of --request has a new connection, and its latency includes connecting.
 *
 * --login is a RESP command that each connection sends before the run. Built with -DWITH_TLS, all connections use TLS.
 *
 * With --parse, the program reads a server's bytes from standard input, in pieces of --chunk bytes, and prints what it
 * has understood. The tests use this to check the parsers.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <math.h>
#include <netinet/tcp.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>
#ifdef WITH_TLS
#include <openssl/ssl.h>
#endif

enum { KEY_DIGITS = 12, BIT_DIGITS = 9, BIT_MIN = 100000000, WORDS_MAX = 16, PIPELINE_MAX = 1024, FRAME_HEADER = 9 };
enum { SCORE_DIGITS = 9, SERVERS_MAX = 256, STEPS_MAX = 16 };
enum { FRAME_DATA = 0, FRAME_HEADERS = 1, FRAME_RST = 3, FRAME_SETTINGS = 4, FRAME_PING = 6, FRAME_GOAWAY = 7 };

typedef struct { char *bytes; size_t length, capacity; } buffer;

typedef struct {
    buffer bytes;                       /* one batch; only keys and stream numbers are missing */
    size_t key_at[PIPELINE_MAX];        /* where each operation's digits are */
    size_t score_at[PIPELINE_MAX];      /* resp: where each operation's score is */
    size_t stream_at[PIPELINE_MAX][2];  /* grpc: where each operation's stream number is (HEADERS, DATA) */
} batch_template;

typedef struct {
    int fd, port;                       /* fd: -1 while it is not connected */
    struct ssl_st *tls;
    buffer in, out;
    size_t in_at, out_at;
    int writable_wanted, greeted;
    int operations, replies;            /* of the current batch: operations sent, replies received */
    int failed;                         /* operations of the batch that were answered with an error */
    uint64_t sent_ns, due_ns;           /* due_ns: the end of its pause */
    int step;                           /* --step: the current one */
    uint64_t random, number;            /* --step: the operation's __random__ and __number__ */
    long elements_missing;              /* resp: elements that the current reply still lacks */
    char reply_type;
    long long reply_integer;
    int reply_nil;
    uint32_t stream_first, stream_next; /* grpc */
    uint8_t has_data[PIPELINE_MAX];
} connection;

static struct {
    int ports[SERVERS_MAX], port_count;
    int grpc, with_bits, clients, pipeline, sequential, mix, reconnect, suffix_words, request_words, chunk;
    const char *parse, *login, *method, *value, *request[WORDS_MAX], *suffix[WORDS_MAX];
    long long requests;                 /* 0: no limit but the time */
    double seconds, warmup_seconds, pause_seconds, rate;
    uint64_t keyspace, seed;
} options = {.clients = 50, .pipeline = 1, .seconds = 2, .keyspace = 100000, .value = "xxx", .chunk = 65536, .seed = 1};

static struct {
    long long issued, total_ops, ops, errors, nils;
    char first_error[200];
    uint32_t *latencies;                /* of all counted operations, in units of 100 ns */
    size_t capacity;
    uint64_t start_ns, warm_ns, end_ns, last_ns, now_ns;
    uint64_t next_key, random_state;
    uint64_t client_base;               /* differs between runs, because a run may leave locks behind */
} run;

static struct {
    connection **ring;                  /* the connections without a batch, in the order in which they became free */
    int first, count, timer;
    uint64_t arrival_ns, timer_ns;      /* when the next batch of --rate arrives; when the timer ends */
} idle;

static struct {
    clockid_t clocks[SERVERS_MAX];
    uint64_t warm_ns[SERVERS_MAX];      /* the CPU time of each at the end of the warm-up */
    int count, is_warm;
} watched;

static struct { buffer *each; size_t count; } file_batches;

static struct { char *bytes[STEPS_MAX]; int commands[STEPS_MAX], count; } steps;

static batch_template first_batch, later_batch;

static void die(const char *what) {
    fprintf(stderr, "loadgen: %s%s%s\n", what, errno ? ": " : "", errno ? strerror(errno) : "");
    exit(1);
}

static uint64_t read_ns(clockid_t clock) {
    struct timespec t;
    if (clock_gettime(clock, &t)) die("clock");
    return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

static uint64_t clock_ns(void) {
    return read_ns(CLOCK_MONOTONIC);
}

static void append(buffer *b, const void *bytes, size_t n) {
    if (b->length + n > b->capacity) {
        b->capacity = (b->length + n) * 2;
        if (!(b->bytes = realloc(b->bytes, b->capacity))) die("out of memory");
    }
    memcpy(b->bytes + b->length, bytes, n);
    b->length += n;
}

/* ---- transport: both functions return what send and recv return ---- */

#ifdef WITH_TLS
/* The certificate is not verified: the benchmark has just created it, for a server on this machine. */
static void shake_hands(connection *c) {
    static SSL_CTX *context;
    if (!context && !(context = SSL_CTX_new(TLS_client_method()))) die("TLS context");
    if (!(c->tls = SSL_new(context)) || !SSL_set_fd(c->tls, c->fd) || SSL_connect(c->tls) != 1) die("TLS handshake");
    SSL_set_mode(c->tls, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
}

static ssize_t tls_result(connection *c, int n) {
    if (n > 0) return n;
    int error = SSL_get_error(c->tls, n);
    errno = error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE ? EAGAIN : EPROTO;
    return -1;
}

static ssize_t send_bytes(connection *c, const char *bytes, size_t n) {
    return tls_result(c, SSL_write(c->tls, bytes, (int)n));
}

static ssize_t receive_bytes(connection *c, char *bytes, size_t n) {
    return tls_result(c, SSL_read(c->tls, bytes, (int)n));
}
#else
static void shake_hands(connection *c) {
    (void)c;
}

static ssize_t send_bytes(connection *c, const char *bytes, size_t n) {
    return send(c->fd, bytes, n, MSG_NOSIGNAL);
}

static ssize_t receive_bytes(connection *c, char *bytes, size_t n) {
    return recv(c->fd, bytes, n, 0);
}
#endif

/* ---- connections ---- */

static void log_in(connection *c) {
    char reply[5];
    if (send_bytes(c, options.login, strlen(options.login)) < 0) die("send");
    if (receive_bytes(c, reply, sizeof reply) != sizeof reply || reply[0] != '+') die("the login was refused");
}

static void open_connection(connection *c, int epoll) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons((uint16_t)c->port)};
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = c};
    int on = 1;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    c->fd = socket(AF_INET, SOCK_STREAM, 0);
    if (c->fd < 0 || connect(c->fd, (struct sockaddr *)&address, sizeof address)) die("connect");
    setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    shake_hands(c);
    if (options.login) log_in(c);
    fcntl(c->fd, F_SETFL, O_NONBLOCK);
    if (epoll_ctl(epoll, EPOLL_CTL_ADD, c->fd, &event)) die("epoll_ctl");
}

/* The server gets a FIN, as from any client. With a negative TCP_LINGER2, Linux answers its acknowledgement with a reset.
 * That skips TIME_WAIT, in which the sockets of a few seconds would occupy all ephemeral ports. */
static void close_connection(connection *c) {
    int never = -1;
    if (c->tls) die("either TLS or --reconnect");
    if (setsockopt(c->fd, IPPROTO_TCP, TCP_LINGER2, &never, sizeof never)) die("TCP_LINGER2");
    close(c->fd);
    c->fd = -1;
}

/* ---- requests ---- */

static void append_resp(buffer *b, const char **words, int count, size_t *key_at, size_t *score_at) {
    char text[32];
    append(b, text, (size_t)sprintf(text, "*%d\r\n", count));
    for (int i = 0; i < count; i++) {
        int is_key = !strcmp(words[i], "__key__");
        int is_bit = !strcmp(words[i], "__bit__");
        const char *word = is_key ? "key:000000000000" : is_bit ? "100000000" : words[i];
        append(b, text, (size_t)sprintf(text, "$%zu\r\n", strlen(word)));
        if (is_key && key_at) *key_at = b->length + 4;
        if (is_bit && key_at) *key_at = b->length, options.with_bits = 1;
        if (!strcmp(word, "__score__") && score_at) *score_at = b->length; /* the word is as long as a score */
        append(b, word, strlen(word));
        append(b, "\r\n", 2);
    }
}

static void append_frame(buffer *b, int type, int flags, const char *payload, size_t n) {
    uint8_t head[FRAME_HEADER] = {(uint8_t)(n >> 16), (uint8_t)(n >> 8), (uint8_t)n, (uint8_t)type, (uint8_t)flags};
    append(b, head, sizeof head);
    append(b, payload, n);
}

/* HPACK: each literal enters the dynamic table (0x40), newest first, hence 65, 64, 63, 62 from the second request on. */
static void append_headers(buffer *b, int first) {
    buffer block = {0};
    char path[100], authority[32], byte;
    append(&block, "\x83\x86", 2); /* :method POST, :scheme http */
    if (first) {
        snprintf(path, sizeof path, "/etcdserverpb.KV/%s", options.method);
        snprintf(authority, sizeof authority, "127.0.0.1:%d", options.ports[0]);
        const char *fields[] = {"\x44", path, "\x41", authority, "\x5f", "application/grpc"};
        for (int i = 0; i < 6; i += 2) {
            append(&block, fields[i], 1);
            byte = (char)strlen(fields[i + 1]);
            append(&block, &byte, 1);
            append(&block, fields[i + 1], strlen(fields[i + 1]));
        }
        append(&block, "\x40\x02te\x08trailers", 13);
    } else {
        append(&block, "\xc1\xc0\xbf\xbe", 4);
    }
    append_frame(b, FRAME_HEADERS, 0x4 /* END_HEADERS */, block.bytes, block.length);
    free(block.bytes);
}

static void append_grpc(batch_template *t, int index, int first) {
    buffer *b = &t->bytes, message = {0};
    uint8_t prefix[5] = {0}, tag[2] = {0x0a, 4 + KEY_DIGITS};
    t->stream_at[index][0] = b->length + 5;
    append_headers(b, first);
    append(&message, prefix, sizeof prefix);
    append(&message, tag, 2);
    append(&message, "key:000000000000", 4 + KEY_DIGITS);
    if (!strcmp(options.method, "Put")) {
        tag[0] = 0x12, tag[1] = (uint8_t)strlen(options.value);
        append(&message, tag, 2);
        append(&message, options.value, strlen(options.value));
    }
    message.bytes[4] = (char)(message.length - sizeof prefix);
    t->stream_at[index][1] = b->length + 5;
    t->key_at[index] = b->length + FRAME_HEADER + sizeof prefix + 2 + 4;
    append_frame(b, FRAME_DATA, 0x1 /* END_STREAM */, message.bytes, message.length);
    free(message.bytes);
}

static void build_template(batch_template *t, int first) {
    for (int i = 0; i < options.pipeline; i++) {
        if (options.grpc) append_grpc(t, i, first && i == 0);
        else append_resp(&t->bytes, options.request, options.request_words, &t->key_at[i], &t->score_at[i]);
    }
    if (options.suffix_words) append_resp(&t->bytes, options.suffix, options.suffix_words, NULL, NULL);
}

static void read_batches(const char *path) {
    FILE *file = fopen(path, "rb");
    buffer all = {0}, batch = {0};
    if (!file) die(path);
    for (ssize_t n; (n = getdelim(&batch.bytes, &batch.capacity, 0, file)) > 0; batch = (buffer){0}) {
        batch.length = (size_t)n - 1;
        append(&all, &batch, sizeof batch);
    }
    fclose(file);
    file_batches.each = (buffer *)all.bytes;
    file_batches.count = all.length / sizeof batch;
}

static uint64_t next_random(void) {
    run.random_state ^= run.random_state << 13;
    run.random_state ^= run.random_state >> 7;
    run.random_state ^= run.random_state << 17;
    return run.random_state;
}

static uint64_t next_key(void) {
    return (options.sequential ? run.next_key++ : next_random()) % options.keyspace;
}

static void put_digits(char *digits, int count, uint64_t number) {
    for (int i = count - 1; i >= 0; i--, number /= 10) digits[i] = (char)('0' + number % 10);
}

static void put_key(char *digits) {
    uint64_t key = next_key() + (options.with_bits ? BIT_MIN : 0);
    put_digits(digits, options.with_bits ? BIT_DIGITS : KEY_DIGITS, key);
}

static void put_stream(char *at, uint32_t stream) {
    uint32_t wire = htonl(stream);
    memcpy(at, &wire, 4);
}

static void flush_out(connection *c, int epoll) {
    if (c->fd < 0 && c->out.length) open_connection(c, epoll);
    while (c->out_at < c->out.length) {
        ssize_t n = send_bytes(c, c->out.bytes + c->out_at, c->out.length - c->out_at);
        if (n < 0 && errno == EAGAIN) break;
        if (n < 0) die("send");
        c->out_at += (size_t)n;
    }
    int wanted = c->out_at < c->out.length;
    if (!wanted) c->out.length = c->out_at = 0;
    if (wanted != c->writable_wanted) {
        struct epoll_event event = {.events = EPOLLIN | (wanted ? EPOLLOUT : 0), .data.ptr = c};
        epoll_ctl(epoll, EPOLL_CTL_MOD, c->fd, &event);
        c->writable_wanted = wanted;
    }
}

/* Overwrites each placeholder with as many digits, so that the lengths in the commands stay right. */
static void fill_in(buffer *b, const char *placeholder, uint64_t number) {
    size_t n = strlen(placeholder);
    for (char *at; (at = memmem(b->bytes, b->length, placeholder, n));) put_digits(at, (int)n, number);
}

static void queue_step(connection *c, int step) {
    c->step = step;
    c->replies = 0;
    append(&c->out, steps.bytes[step], strlen(steps.bytes[step]));
    fill_in(&c->out, "__client__", run.client_base + (uint64_t)c->fd);
    fill_in(&c->out, "__random__", c->random);
    fill_in(&c->out, "__number__", c->number);
}

static void queue_first_step(connection *c) {
    c->random = next_random();
    c->number = next_key();
    queue_step(c, options.mix ? (int)(next_random() % (uint64_t)steps.count) : 0);
}

static void queue_batch(connection *c) {
    batch_template *t = c->greeted ? &later_batch : &first_batch;
    c->operations = c->replies = c->failed = 0;
    if (options.requests && run.issued >= options.requests) return;
    if (options.grpc && !c->greeted) {
        static const uint8_t settings[] = {0, 2, 0, 0, 0, 0, 0, 4, 0x7f, 0xff, 0xff, 0xff}; /* no push; widest windows */
        append(&c->out, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 24);
        append_frame(&c->out, FRAME_SETTINGS, 0, (const char *)settings, sizeof settings);
        append_frame(&c->out, 8 /* WINDOW_UPDATE */, 0, "\x7f\xfe\xff\xff", 4);
    }
    c->greeted = 1;
    size_t base = c->out.length;
    buffer *batch = file_batches.count ? &file_batches.each[next_random() % file_batches.count] : &t->bytes;
    if (steps.count) queue_first_step(c);
    else append(&c->out, batch->bytes, batch->length);
    c->stream_first = c->stream_next;
    for (int i = 0; i < options.pipeline; i++) {
        if (t->key_at[i]) put_key(c->out.bytes + base + t->key_at[i]); /* a request may have no key to choose */
        if (t->score_at[i]) put_digits(c->out.bytes + base + t->score_at[i], SCORE_DIGITS, next_random());
        if (!options.grpc) continue;
        for (int k = 0; k < 2; k++) put_stream(c->out.bytes + base + t->stream_at[i][k], c->stream_next);
        c->stream_next += 2;
        c->has_data[i] = 0;
    }
    c->operations = options.pipeline;
    run.issued += options.pipeline;
    c->sent_ns = clock_ns();
}

static connection **idle_at(int position) {
    return &idle.ring[(idle.first + position) % options.clients];
}

static void on_free(connection *c, uint64_t pause_ns) {
    if (!options.rate && !options.pause_seconds) {
        queue_batch(c);
        return;
    }
    c->operations = 0;
    c->due_ns = run.now_ns + pause_ns;
    *idle_at(idle.count++) = c;
}

static double random_share(void) {
    return (double)(next_random() >> 11) / 0x1p53;
}

/* Makes a free connection to a random port the last one. A plain pool would prefer the fastest server. */
static void choose_port(void) {
    int port = options.ports[next_random() % (uint64_t)options.port_count], at = idle.count - 1;
    while (at > 0 && (*idle_at(at))->port != port) at--;
    connection *chosen = *idle_at(at);
    for (; at < idle.count - 1; at++) *idle_at(at) = *idle_at(at + 1);
    *idle_at(at) = chosen;
}

/* Sends the batches that are due, and sets the timer for the next one. */
static void send_due(int epoll) {
    while (idle.count) {
        uint64_t due_ns = options.rate ? idle.arrival_ns : (*idle_at(0))->due_ns;
        if (due_ns > clock_ns()) {
            struct itimerspec end = {.it_value = {(time_t)(due_ns / 1000000000u), (long)(due_ns % 1000000000u)}};
            if (due_ns != idle.timer_ns && timerfd_settime(idle.timer, TFD_TIMER_ABSTIME, &end, NULL)) die("timer");
            idle.timer_ns = due_ns;
            return;
        }
        if (options.rate) choose_port();
        idle.count--;
        connection *c = *idle_at(options.rate ? idle.count : 0);
        queue_batch(c);
        if (options.rate) {
            c->sent_ns = due_ns;
            idle.arrival_ns += (uint64_t)(-log(1 - random_share()) * options.pipeline / options.rate * 1e9);
        } else {
            idle.first = (idle.first + 1) % options.clients;
        }
        flush_out(c, epoll);
    }
}

/* ---- replies ---- */

static void note_error(const char *text, size_t n) {
    run.errors++;
    if (run.first_error[0]) return;
    for (size_t i = 0; i < n && i < sizeof run.first_error - 1; i++)
        run.first_error[i] = text[i] < ' ' || text[i] > '~' || text[i] == '"' || text[i] == '\\' ? '?' : text[i];
}

static void count_operation(connection *c, long long many) {
    uint64_t spent = (run.now_ns - c->sent_ns) / 100;
    run.total_ops += many;
    if (run.now_ns < run.warm_ns || run.now_ns > run.end_ns) return;
    run.last_ns = run.now_ns;
    for (; many > 0; many--) {
        if ((size_t)run.ops == run.capacity) {
            run.capacity = run.capacity ? run.capacity * 2 : 1 << 20;
            if (!(run.latencies = realloc(run.latencies, run.capacity * sizeof *run.latencies))) die("out of memory");
        }
        run.latencies[run.ops++] = spent > UINT32_MAX ? UINT32_MAX : (uint32_t)spent;
    }
}

static void on_reply(connection *c, const char *text, size_t n) {
    int is_suffix = options.suffix_words && c->replies == options.pipeline;
    int bad = c->reply_type == '-' || (is_suffix && (c->reply_type != ':' || c->reply_integer < 1));
    c->replies++;
    if (bad) note_error(text, n);
    if (c->reply_nil) run.nils++;
    if (is_suffix && !bad) count_operation(c, options.pipeline - c->failed);
    else if (bad) c->failed++;
    else if (!options.suffix_words) count_operation(c, 1);
}

static void on_step_reply(connection *c, const char *text, size_t n) {
    int bad = c->reply_type == '-' || c->reply_nil;
    if (bad && !c->failed) note_error(text, n);
    c->failed |= bad;
    c->replies++;
    if (c->replies < steps.commands[c->step]) return;
    if (!options.mix && c->step + 1 < steps.count) queue_step(c, c->step + 1);
    else if (!c->failed) count_operation(c, 1);
}

/* Reads one element: a line, a bulk string, or the head of an array. Returns its length; 0 when it is not complete. */
static size_t parse_resp_element(connection *c, const char *bytes, size_t n) {
    const char *newline = memchr(bytes, '\n', n);
    if (!newline) return 0;
    size_t line = (size_t)(newline - bytes) + 1;
    long long number = strchr("$*:%~>", bytes[0]) ? strtoll(bytes + 1, NULL, 10) : 0;
    int is_aggregate = strchr("*%~>", bytes[0]) != NULL;
    if (bytes[0] == '$' && number >= 0) {
        if (n < line + (size_t)number + 2) return 0;
        line += (size_t)number + 2;
    }
    if (c->elements_missing == 0) {
        c->elements_missing = 1;
        c->reply_type = bytes[0];
        c->reply_integer = number;
        c->reply_nil = bytes[0] == '_' || (number < 0 && (bytes[0] == '$' || bytes[0] == '*'));
    }
    c->elements_missing--;
    if (is_aggregate && number > 0) c->elements_missing += (long)(bytes[0] == '%' ? 2 * number : number);
    return line;
}

static void consume_resp(connection *c) {
    size_t taken;
    while (c->in_at < c->in.length) {
        const char *at = c->in.bytes + c->in_at;
        if (!strchr("+-:$*_%~>,#(", *at)) die("not a RESP reply");
        if (!(taken = parse_resp_element(c, at, c->in.length - c->in_at))) break;
        c->in_at += taken;
        if (c->elements_missing) continue;
        if (steps.count) on_step_reply(c, at, taken);
        else on_reply(c, at, taken);
    }
}

static void on_stream_end(connection *c, uint32_t stream, int reset) {
    uint32_t index = (stream - c->stream_first) / 2;
    c->replies++;
    if (index < PIPELINE_MAX && c->has_data[index] && !reset) count_operation(c, 1);
    else note_error("stream ended without a message", 30);
}

static void on_frame(connection *c, int type, int flags, uint32_t stream, const char *payload, size_t n) {
    uint32_t index = (stream - c->stream_first) / 2;
    if (type == FRAME_GOAWAY) die("the server closed the session (GOAWAY)");
    if (type == FRAME_SETTINGS && !(flags & 1)) append_frame(&c->out, FRAME_SETTINGS, 1, "", 0);
    if (type == FRAME_PING && !(flags & 1)) append_frame(&c->out, FRAME_PING, 1, payload, n);
    if (type == FRAME_DATA && n && index < PIPELINE_MAX) {
        c->has_data[index] = 1;
        if (options.method && !strcmp(options.method, "Range") && !memmem(payload, n, "key:", 4)) run.nils++;
    }
    if (type == FRAME_RST) on_stream_end(c, stream, 1);
    else if ((type == FRAME_DATA || type == FRAME_HEADERS) && flags & 1) on_stream_end(c, stream, 0);
}

static void consume_grpc(connection *c) {
    while (c->in.length - c->in_at >= FRAME_HEADER) {
        const uint8_t *head = (const uint8_t *)c->in.bytes + c->in_at;
        size_t n = (size_t)head[0] << 16 | (size_t)head[1] << 8 | head[2];
        uint32_t stream = ((uint32_t)head[5] << 24 | (uint32_t)head[6] << 16 | (uint32_t)head[7] << 8 | head[8]) & INT32_MAX;
        if (c->in.length - c->in_at < FRAME_HEADER + n) break;
        on_frame(c, head[3], head[4], stream, (const char *)head + FRAME_HEADER, n);
        c->in_at += FRAME_HEADER + n;
    }
}

static void consume(connection *c) {
    if (options.grpc) consume_grpc(c);
    else consume_resp(c);
    memmove(c->in.bytes, c->in.bytes + c->in_at, c->in.length - c->in_at);
    c->in.length -= c->in_at;
    c->in_at = 0;
}

static void on_readable(connection *c, int epoll) {
    static char bytes[1 << 16];
    ssize_t n = receive_bytes(c, bytes, sizeof bytes);
    if (n < 0 && errno == EAGAIN) return;
    if (n <= 0) die("the server closed a connection");
    run.now_ns = clock_ns();
    append(&c->in, bytes, (size_t)n);
    consume(c);
    int expected = steps.count ? steps.commands[c->step] : c->operations + (options.suffix_words > 0);
    if (c->operations && c->replies == expected) {
        if (options.reconnect) close_connection(c);
        on_free(c, (uint64_t)(options.pause_seconds * 1e9));
    }
    flush_out(c, epoll);
}

/* ---- one run ---- */

static void prepare_connections(connection *all, int epoll) {
    for (int i = 0; i < options.clients; i++) {
        all[i] = (connection){.fd = -1, .port = options.ports[i % options.port_count], .stream_next = 1};
        if (!options.reconnect) open_connection(&all[i], epoll);
    }
}

static void end_warmup(void) {
    for (int i = 0; i < watched.count; i++) watched.warm_ns[i] = read_ns(watched.clocks[i]);
    watched.is_warm = 1;
}

static double busiest_cpu_seconds(void) {
    double most = 0;
    for (int i = 0; i < watched.count; i++) most = fmax(most, (double)(read_ns(watched.clocks[i]) - watched.warm_ns[i]));
    return most / 1e9;
}

static int finished(void) {
    run.now_ns = clock_ns();
    if (run.now_ns >= run.end_ns) return 1;
    return options.requests && run.issued >= options.requests && run.total_ops + run.errors >= run.issued;
}

static void drive(connection *all, int epoll) {
    struct epoll_event events[256];
    struct epoll_event timer = {.events = EPOLLIN | EPOLLET};
    idle.ring = calloc((size_t)options.clients, sizeof *idle.ring);
    idle.timer = timerfd_create(CLOCK_MONOTONIC, 0);
    if (!idle.ring || epoll_ctl(epoll, EPOLL_CTL_ADD, idle.timer, &timer)) die("timer");
    idle.arrival_ns = run.now_ns = run.start_ns = clock_ns();
    run.warm_ns = run.start_ns + (uint64_t)(options.warmup_seconds * 1e9);
    run.end_ns = run.warm_ns + (uint64_t)(options.seconds * 1e9);
    run.last_ns = run.warm_ns;
    for (int i = 0; i < options.clients; i++) {
        on_free(&all[i], (uint64_t)(options.pause_seconds * 1e9 * i / options.clients)); /* not all in step */
        flush_out(&all[i], epoll);
    }
    while (!finished()) {
        if (!watched.is_warm && run.now_ns >= run.warm_ns) end_warmup();
        send_due(epoll);
        int ready = epoll_wait(epoll, events, 256, (int)((run.end_ns - run.now_ns) / 1000000) + 1);
        for (int i = 0; i < ready; i++) {
            if (!events[i].data.ptr) continue; /* the timer */
            if (events[i].events & EPOLLOUT) flush_out(events[i].data.ptr, epoll);
            if (events[i].events & ~(uint32_t)EPOLLOUT) on_readable(events[i].data.ptr, epoll);
        }
    }
}

static int compare(const void *a, const void *b) {
    uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;
    return x < y ? -1 : x > y;
}

static double percentile_us(double share) {
    if (!run.ops) return 0;
    size_t at = (size_t)(share * (double)run.ops);
    return run.latencies[at < (size_t)run.ops ? at : (size_t)run.ops - 1] / 10.0;
}

static void report(void) {
    double busiest = busiest_cpu_seconds();
    struct rusage used;
    getrusage(RUSAGE_SELF, &used); /* sorting comes later, because it is not part of the load */
    double cpu = (double)(used.ru_utime.tv_sec + used.ru_stime.tv_sec) +
                 (double)(used.ru_utime.tv_usec + used.ru_stime.tv_usec) / 1e6;
    uint64_t until_ns = options.requests ? run.last_ns : run.end_ns;
    double seconds = until_ns > run.warm_ns ? (double)(until_ns - run.warm_ns) / 1e9 : 1e-9;
    if (run.ops) qsort(run.latencies, (size_t)run.ops, sizeof *run.latencies, compare);
    printf("{\"ops\": %lld, \"total_ops\": %lld, \"errors\": %lld, \"nils\": %lld, \"first_error\": \"%s\", "
           "\"seconds\": %.6f, \"ops_per_second\": %.3f, \"p50_us\": %.1f, \"p99_us\": %.1f, \"p999_us\": %.1f, "
           "\"max_us\": %.1f, \"cpu_seconds\": %.3f, \"wall_seconds\": %.3f, \"busiest_cpu_seconds\": %.6f}\n",
           run.ops, run.total_ops, run.errors, run.nils, run.first_error, seconds, (double)run.ops / seconds,
           percentile_us(0.5), percentile_us(0.99), percentile_us(0.999), percentile_us(1.0), cpu,
           (double)(run.now_ns - run.start_ns) / 1e9, busiest);
}

static void parse_stdin(void) {
    connection c = {.stream_first = 1};
    char *bytes = malloc((size_t)options.chunk);
    ssize_t n;
    if (!bytes) die("out of memory");
    run.end_ns = UINT64_MAX;
    while ((n = read(0, bytes, (size_t)options.chunk)) > 0) {
        append(&c.in, bytes, (size_t)n);
        consume(&c);
    }
    printf("{\"replies\": %d, \"operations\": %lld, \"errors\": %lld, \"nils\": %lld, \"first_error\": \"%s\", "
           "\"bytes_left\": %zu, \"bytes_to_send\": %zu}\n",
           c.replies, run.total_ops, run.errors, run.nils, run.first_error, c.in.length, c.out.length);
    free(bytes);
}

static int split_words(char *text, const char **words) {
    int count = 0;
    for (char *word = strtok(text, " "); word; word = strtok(NULL, " ")) {
        if (count == WORDS_MAX) die("too many words in a request");
        words[count++] = word;
    }
    return count;
}

static void add_port(int port) {
    if (options.port_count == SERVERS_MAX) die("too many ports");
    options.ports[options.port_count++] = port;
}

static void add_step(const char *text) {
    if (steps.count == STEPS_MAX) die("too many steps");
    steps.commands[steps.count] = (int)strtol(text, &steps.bytes[steps.count], 10);
    steps.count++;
}

static void watch(pid_t pid) {
    if (watched.count == SERVERS_MAX) die("too many processes to watch");
    if (clock_getcpuclockid(pid, &watched.clocks[watched.count++])) die("no such process to watch");
}

static void set_option(const char *name, char *value) {
    if (!strcmp(name, "--port")) add_port(atoi(value));
    else if (!strcmp(name, "--watch")) watch(atoi(value));
    else if (!strcmp(name, "--batches")) read_batches(value);
    else if (!strcmp(name, "--step")) add_step(value);
    else if (!strcmp(name, "--mix")) options.mix = atoi(value);
    else if (!strcmp(name, "--reconnect")) options.reconnect = atoi(value);
    else if (!strcmp(name, "--login")) options.login = value;
    else if (!strcmp(name, "--clients")) options.clients = atoi(value);
    else if (!strcmp(name, "--pipeline")) options.pipeline = atoi(value);
    else if (!strcmp(name, "--requests")) options.requests = atoll(value);
    else if (!strcmp(name, "--seconds")) options.seconds = atof(value);
    else if (!strcmp(name, "--warmup")) options.warmup_seconds = atof(value);
    else if (!strcmp(name, "--pause")) options.pause_seconds = atof(value);
    else if (!strcmp(name, "--rate")) options.rate = atof(value);
    else if (!strcmp(name, "--keyspace")) options.keyspace = strtoull(value, NULL, 10);
    else if (!strcmp(name, "--sequential")) options.sequential = atoi(value);
    else if (!strcmp(name, "--seed")) options.seed = strtoull(value, NULL, 10);
    else if (!strcmp(name, "--request")) options.request_words = split_words(value, options.request);
    else if (!strcmp(name, "--suffix")) options.suffix_words = split_words(value, options.suffix);
    else if (!strcmp(name, "--grpc")) options.grpc = 1, options.method = value;
    else if (!strcmp(name, "--value")) options.value = value;
    else if (!strcmp(name, "--parse")) options.parse = value, options.grpc = !strcmp(value, "grpc");
    else if (!strcmp(name, "--chunk")) options.chunk = atoi(value);
    else die("unknown option");
}

int main(int count, char **arguments) {
    for (int i = 1; i + 1 < count; i += 2) set_option(arguments[i], arguments[i + 1]);
    if (count % 2 == 0) die("each option takes one value");
    if (options.parse) {
        if (options.chunk < 1) die("--chunk must be at least 1");
        parse_stdin();
        return 0;
    }
    int has_request = options.request_words || options.grpc || file_batches.count || steps.count;
    if (steps.count && options.pipeline != 1) die("either --step or --pipeline");
    if (options.reconnect && !options.request_words) die("--reconnect needs --request");
    if (options.ports[0] < 1 || options.clients < 1 || options.pipeline < 1 || options.pipeline > PIPELINE_MAX ||
        !options.keyspace || options.seconds <= 0 || !has_request || strlen(options.value) > 100)
        die("a port, a request and sane numbers are needed");
    if (options.rate < 0 || options.pause_seconds < 0 || (options.rate && options.pause_seconds))
        die("either --rate or --pause, and neither below 0");
    connection *all = calloc((size_t)options.clients, sizeof *all);
    int epoll = epoll_create1(0);
    if (!all || epoll < 0) die("epoll");
    run.random_state = options.seed * 0x9e3779b97f4a7c15u | 1;
    run.client_base = (uint64_t)getpid() * 10000;
    build_template(&first_batch, 1);
    build_template(&later_batch, 0);
    prepare_connections(all, epoll);
    drive(all, epoll);
    report();
    return 0;
}
