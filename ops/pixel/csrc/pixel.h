// The C boundary of package pixel: plain integers, floats and pointers; every call returns a status and never throws,
// aborts or prints. A status other than MPP_OK comes with a message in error, a buffer of MPP_ERROR_BYTES that the caller
// supplies. All calls may run on any number of threads at once; none keeps a pointer after it returns.
#pragma once

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

enum {
  MPP_OK = 0,
  MPP_DATA = 1,      // the bytes given are not what they should be: truncated, damaged, another format or size
  MPP_ARGUMENT = 2,  // the caller asked for something impossible
  MPP_MEMORY = 3,    // no memory
};
enum { MPP_ERROR_BYTES = 256 };
enum { MPP_MAX_PIXELS = 100 << 20 };  // the largest picture: 100 megapixels

// Decodes count JPEGs, each width x height, one after another into rgb (count x height x width x 3). Grey images become
// RGB, and so does CMYK, as Pillow converts it. Truncated and damaged data is an error; what leaves all pixels whole is
// not. Stops at the first bad image: *done is then the number of good ones before it.
int mpp_jpeg_decode(const uint8_t *const *jpegs, const int64_t *sizes, int64_t count, int32_t width, int32_t height,
                    uint8_t *rgb, int64_t *done, char *error);

// Width and height of a JPEG, from its header.
int mpp_jpeg_size(const uint8_t *jpeg, int64_t size, int32_t *width, int32_t *height, char *error);

// A square window of a picture whose short side is scaled to resize pixels, as Pillow's resize does with that interpolation. The window has side
// pixels and is placed so that its centre crop of crop pixels is that of the scaled picture. crop <= side <= resize. MPP_PAD first centres the picture
// on a black square, and MPP_SQUASH scales both sides to resize.
enum { MPP_CROP = 0, MPP_PAD = 1, MPP_SQUASH = 2 };
typedef struct {
  int32_t resize, side, crop;
  int16_t interpolation, aspect;
} mpp_window;

// Decodes a JPEG of any size and does mpp_cut to the picture that is upright by this orientation of Exif's (1 to 8), without the whole picture in
// memory. rgb, side x side x 3, is turned as the JPEG is: the caller turns it.
int mpp_jpeg_cut(const uint8_t *jpeg, int64_t size, int32_t orientation, mpp_window window, uint8_t *rgb, char *error);

// Writes the window of an RGB picture.
int mpp_cut(const uint8_t *from, int32_t width, int32_t height, mpp_window window, uint8_t *rgb, char *error);

// A box that lies within an upright picture, and the size to which it is resized, as Pillow's crop and resize do.
typedef struct {
  int32_t x, y, width, height;
  int32_t new_width, new_height, interpolation;
} mpp_region;

// Like mpp_jpeg_size, with the higher limit of pictures that are decoded row by row.
int mpp_jpeg_stream_size(const uint8_t *jpeg, int64_t size, int32_t *width, int32_t *height, char *error);

// Decodes and resizes a region of a JPEG. orientation and rgb are as for mpp_jpeg_cut.
int mpp_jpeg_region(const uint8_t *jpeg, int64_t size, int32_t orientation, mpp_region region, uint8_t *rgb, char *error);

// Returns 1 if regions and windows use mp's Huffman decoder, and otherwise 0. text, of MPP_ERROR_BYTES, receives the reason.
int mpp_huffman_status(char *text);

// Resizes a region of an RGB picture whose rows have width pixels.
int mpp_resize_region(const uint8_t *from, int32_t width, mpp_region region, uint8_t *rgb, char *error);

// A record is side x side RGB, interleaved: 128 in most packs, for which there is code of its own.
enum { MPP_SIDE = 128, MPP_MIN_SIDE = 16, MPP_MAX_SIDE = 1024 };
enum { MPP_MAX_SIZE = 1024 };  // the largest output side

enum { MPP_NEAREST = 0, MPP_BILINEAR = 1, MPP_BICUBIC = 2, MPP_SMOOTH_BILINEAR = 3, MPP_SMOOTH_BICUBIC = 4 };  // the last two only in warps
enum { MPP_CLAMP = 0, MPP_FILL = 1, MPP_REFLECT = 2 };
enum { MPP_DO_SHARPEN = 1, MPP_DO_GAIN = 2, MPP_DO_MATRIX = 4, MPP_DO_ERASE = 8 };
enum { MPP_TONE_NONE = 0, MPP_POSTERIZE = 1, MPP_SOLARIZE = 2, MPP_AUTOCONTRAST = 3, MPP_EQUALIZE = 4 };
enum { MPP_MIX_NONE = 0, MPP_MIX_BLEND = 1, MPP_MIX_PASTE = 2 };

// What happens to one image, in this order. Everything is an integer, so that every processor computes the same bits.
typedef struct {
  // Pixel (X, Y) of the output is taken from (map[0] X + map[1] Y + map[2], map[3] X + map[4] Y + map[5]) of the record,
  // in units of 2^-20 pixels; whole numbers are the centres of pixels.
  int32_t map[6];
  uint8_t interpolation;
  uint8_t border;  // beyond the record: its nearest pixel, or fill
  uint8_t fill[3];
  uint8_t steps;  // MPP_DO_*: which of sharpen, gain, matrix and erase are wanted
  uint8_t tone;   // MPP_TONE_*
  uint8_t mix;    // MPP_MIX_*
  int32_t sharpen;      // 2^-8: 0 is smooth, 256 as it is; on the record, before it is sampled
  uint16_t gain[3];     // 2^-15: v becomes v times gain, clipped, truncated
  uint8_t tone_level;   // posterize: bits that stay; solarize: the first value turned round
  uint8_t erase_rgb[3];
  uint16_t share;       // 2^-15: weight of this image where it is blended with its mate
  int32_t matrix[12];   // 2^-16: three rows of r, g, b and of the record's mean grey; the sum is rounded and clipped
  int16_t erase[4];     // left, top, right, bottom (beyond) of output pixels replaced by erase_rgb
  int16_t paste[4];     // the same, of output pixels that show the mate
  int32_t mate;         // position in the batch of the image to mix with, done to it all but its own mixing
} mpp_warp;

enum { MPP_F32 = 0, MPP_BF16 = 1 };
enum { MPP_NHWC = 0, MPP_NCHW = 1 };

// What is written: (v - mean) * scale for every value v of 0..255.
typedef struct {
  int32_t from;  // records are from x from pixels
  int32_t size;  // output is size x size pixels
  int32_t dtype, layout;
  float mean[3], scale[3];
} mpp_out;

// Whether mpp_gather can do this: every index below count, every warp in range.
int mpp_check(int64_t count, const int32_t *index, const mpp_warp *warps, int64_t n, const mpp_out *out, char *error);

// Gathers records index[0..n), warps each and writes n x size x size x 3 (or n x 3 x size x size) values to dst.
// records: count records one after another.
int mpp_gather(const uint8_t *records, int64_t count, const int32_t *index, const mpp_warp *warps, int64_t n,
               const mpp_out *out, void *dst, char *error);
// The same before normalisation: n x size x size x 3 bytes. Of out only from and size count.
int mpp_gather_u8(const uint8_t *records, int64_t count, const int32_t *index, const mpp_warp *warps, int64_t n,
                  const mpp_out *out, uint8_t *dst, char *error);

// mpp_gather on a GPU: records, index, warps and dst are its memory, out is not. It only launches, on the stream (a
// cudaStream_t) of that GPU; the caller has checked index and warps with mpp_check. In our CUDA library, found by dlsym.
int mpp_cuda_gather(const uint8_t *records, const int32_t *index, const mpp_warp *warps, int64_t n, const mpp_out *out,
                    void *dst, int gpu, void *stream, char *error);

// Resizes an RGB image as OpenCV's resize does: nearest (its INTER_NEAREST_EXACT), bilinear or bicubic (a = -0.75), pixel
// centres at halves, no smoothing before. rgb: new_height x new_width x 3.
int mpp_resize(const uint8_t *from, int32_t width, int32_t height, int32_t interpolation, uint8_t *rgb,
               int32_t new_width, int32_t new_height, char *error);

#ifdef __cplusplus
}
#endif
