/* Unkeyed BLAKE2b (RFC 7693) with an 8-byte digest. hashlib computes the same digest, but with overhead for each
   file. */

#include "fastpath.h"

#include <string.h>

#define BLOCK_BYTES 128

static const uint64_t iv[8] = {
    0x6a09e667f3bcc908, 0xbb67ae8584caa73b, 0x3c6ef372fe94f82b, 0xa54ff53a5f1d36f1,
    0x510e527fade682d1, 0x9b05688c2b3e6c1f, 0x1f83d9abfb41bd6b, 0x5be0cd19137e2179};
static const uint8_t sigma[10][16] = {
    {0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}, {14, 10, 4, 8, 9, 15, 13, 6, 1, 12, 0, 2, 11, 7, 5, 3},
    {11, 8, 12, 0, 5, 2, 15, 13, 10, 14, 3, 6, 7, 1, 9, 4}, {7, 9, 3, 1, 13, 12, 11, 14, 2, 6, 5, 10, 4, 0, 15, 8},
    {9, 0, 5, 7, 2, 4, 10, 15, 14, 1, 11, 12, 6, 8, 3, 13}, {2, 12, 6, 10, 0, 11, 8, 3, 4, 13, 7, 5, 15, 14, 1, 9},
    {12, 5, 1, 15, 14, 13, 4, 10, 0, 7, 6, 3, 9, 2, 8, 11}, {13, 11, 7, 14, 12, 1, 3, 9, 5, 0, 15, 4, 8, 6, 2, 10},
    {6, 15, 14, 9, 11, 3, 0, 8, 12, 2, 13, 7, 1, 4, 10, 5}, {10, 2, 8, 4, 7, 6, 1, 5, 15, 11, 9, 14, 3, 12, 13, 0}};

/* Read a little-endian word, whatever the byte order of the machine. */
static uint64_t load64(const unsigned char *from)
{
    uint64_t value = 0;
    for (int i = 8; i--;)
        value = value << 8 | from[i];
    return value;
}

static uint64_t rotate_right(uint64_t value, int bits)
{
    return value >> bits | value << (64 - bits);
}

static void mix(uint64_t *v, int a, int b, int c, int d, uint64_t x, uint64_t y)
{
    v[a] += v[b] + x;
    v[d] = rotate_right(v[d] ^ v[a], 32);
    v[c] += v[d];
    v[b] = rotate_right(v[b] ^ v[c], 24);
    v[a] += v[b] + y;
    v[d] = rotate_right(v[d] ^ v[a], 16);
    v[c] += v[d];
    v[b] = rotate_right(v[b] ^ v[c], 63);
}

static void compress(Digest *self, int last)
{
    uint64_t v[16], m[16];
    memcpy(v, self->state, sizeof iv);
    memcpy(v + 8, iv, sizeof iv);
    v[12] ^= self->count;
    if (last)
        v[14] = ~v[14];
    for (int i = 0; i < 16; i++)
        m[i] = load64(self->block + 8 * i);
    for (int round = 0; round < 12; round++) {
        const uint8_t *s = sigma[round % 10];
        for (int i = 0; i < 4; i++)
            mix(v, i, i + 4, i + 8, i + 12, m[s[2 * i]], m[s[2 * i + 1]]);
        for (int i = 0; i < 4; i++)
            mix(v, i, (i + 1) % 4 + 4, (i + 2) % 4 + 8, (i + 3) % 4 + 12, m[s[2 * i + 8]], m[s[2 * i + 9]]);
    }
    for (int i = 0; i < 8; i++)
        self->state[i] ^= v[i] ^ v[i + 8];
}

void digest_init(Digest *self)
{
    memcpy(self->state, iv, sizeof iv);
    self->state[0] ^= 0x01010000 ^ 8;  /* Sequential mode, no key, 8-byte digest. */
    self->count = self->size = 0;
}

void digest_update(Digest *self, const void *data, size_t size)
{
    const char *from = data;
    while (size) {
        if (self->size == BLOCK_BYTES) {  /* The last block is flagged, so a block waits until more data follows. */
            self->count += BLOCK_BYTES;
            compress(self, 0);
            self->size = 0;
        }
        size_t chunk = size < BLOCK_BYTES - self->size ? size : BLOCK_BYTES - self->size;
        memcpy(self->block + self->size, from, chunk);
        self->size += chunk;
        from += chunk;
        size -= chunk;
    }
}

void digest_final(Digest *self, char result[8])
{
    self->count += self->size;
    memset(self->block + self->size, 0, BLOCK_BYTES - self->size);
    compress(self, 1);
    for (int i = 0; i < 8; i++)
        result[i] = (char)(self->state[0] >> 8 * i);
}
