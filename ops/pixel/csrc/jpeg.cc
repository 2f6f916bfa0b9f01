// JPEG decoding by libjpeg-turbo: accurate integer DCT and smooth chroma upsampling, its defaults.
#include <algorithm>
#include <csetjmp>
#include <cstdio>
#include <cstring>
#include <memory>
#include <new>

#include <jpeglib.h>
#include <jerror.h>

#include "fit.h"
#include "huffman.h"
#include "pixel.h"

namespace mpp {
namespace {

void say(char *error, const char *text) { std::snprintf(error, MPP_ERROR_BYTES, "%s", text); }

// Progressive files have some ten scans. Each costs time for the whole picture, however short it is.
constexpr int kMaxScans = 500;

// The largest picture that is decoded a row at a time and never in memory as a whole: 1000 megapixels. Phones make photographs of 200.
constexpr int kMaxStream = 1000 << 20;

// Pixels that are decoded around a region, because chroma upsampling reads the neighbours of a pixel.
constexpr int kMargin = 8;

// Whether a warning of libjpeg leaves every pixel what it was when the file was written. Cameras and old programs write such files; with all
// other warnings libjpeg makes pixels up.
bool harmless(int warning) {
  switch (warning) {
    case JWRN_ADOBE_XFORM:      // an unknown number in Adobe's segment
    case JWRN_EXTRANEOUS_DATA:  // bytes between two segments
    case JWRN_JFIF_MAJOR:       // an unknown version of JFIF
    case JWRN_NOT_SEQUENTIAL:   // numbers of a progressive scan in a file that has none
    case JWRN_BOGUS_ICC:        // a damaged colour profile, which nobody looks at
      return true;
  }
  return false;
}

// n pixels of four inks, 255: none, as Adobe and everybody after it writes them, become red, green and blue in the same place. The formula and
// its rounding are Pillow's.
void ink_to_light(uint8_t *row, JDIMENSION n) {
  uint8_t *to = row;
  for (JDIMENSION i = 0; i < n; i++, row += 4, to += 3) {
    const int white = row[3];
    const int ink[3] = {255 - row[0], 255 - row[1], 255 - row[2]};
    for (int c = 0; c < 3; c++) {
      const int covered = ink[c] * white + 128;
      to[c] = static_cast<uint8_t>(white - ((covered + (covered >> 8)) >> 8));
    }
  }
}

// A decompressor for one image: what libjpeg keeps of one, its tables among it, would serve a damaged one after it.
class Decompressor {
 public:
  // huffman, which may be null, decodes the scan of a region or a window.
  explicit Decompressor(HuffmanDecoder *huffman = nullptr) : huffman_(huffman) {
    std::memset(&cinfo_, 0, sizeof cinfo_);
    cinfo_.err = jpeg_std_error(&errors_.base);
    errors_.base.error_exit = [](j_common_ptr c) { fail(c); };
    errors_.base.emit_message = [](j_common_ptr c, int level) {
      if (level < 0 && !harmless(c->err->msg_code)) fail(c);
    };
    errors_.base.output_message = [](j_common_ptr) {};
    progress_.progress_monitor = [](j_common_ptr c) {
      if (reinterpret_cast<j_decompress_ptr>(c)->input_scan_number > kMaxScans) {
        c->err->msg_code = 0;
        fail(c);
      }
    };
    if (setjmp(errors_.back) == 0) {
      jpeg_create_decompress(&cinfo_);
      cinfo_.progress = &progress_;
      created_ = true;
    }
  }
  ~Decompressor() {
    if (created_) jpeg_destroy_decompress(&cinfo_);
  }
  Decompressor(const Decompressor &) = delete;
  Decompressor &operator=(const Decompressor &) = delete;

  int size(const uint8_t *jpeg, int64_t bytes, int most, int32_t *width, int32_t *height, char *error) {
    if (!created_) return say(error, "out of memory in libjpeg"), MPP_MEMORY;
    if (setjmp(errors_.back) != 0) return failed(error);
    read_header(jpeg, bytes);
    *width = static_cast<int32_t>(cinfo_.image_width);
    *height = static_cast<int32_t>(cinfo_.image_height);
    jpeg_abort_decompress(&cinfo_);
    return check_kind(most, error);
  }

  // Decodes a picture of width x height pixels or, where it has an orientation, the window of any picture, of width x width. No object with a
  // destructor may live in what libjpeg is called from: longjmp passes by.
  int decode(const uint8_t *jpeg, int64_t bytes, int32_t width, int32_t height, int32_t orientation, uint8_t *rgb, char *error, mpp_window window = {}) {
    if (!created_) return say(error, "out of memory in libjpeg"), MPP_MEMORY;
    if (setjmp(errors_.back) != 0) return failed(error);
    const int status = start(jpeg, bytes, width, height, orientation, rgb, error, window);
    if (status == MPP_OK) {
      read_rows(rgb);
      jpeg_finish_decompress(&cinfo_);
    } else {
      jpeg_abort_decompress(&cinfo_);
    }
    return status;
  }

  int decode_region(const uint8_t *jpeg, int64_t bytes, const Lie &lie, const mpp_region &region, uint8_t *rgb, char *error) {
    if (!created_) return say(error, "out of memory in libjpeg"), MPP_MEMORY;
    if (setjmp(errors_.back) != 0) return failed(error);
    read_header(jpeg, bytes);
    const int status = check_kind(jpeg_has_multiple_scans(&cinfo_) ? MPP_MAX_PIXELS : kMaxStream, error);
    return status == MPP_OK ? read_region(lie, region, rgb, error) : status;
  }

 private:
  struct Errors {
    jpeg_error_mgr base;
    std::jmp_buf back;
  };

  [[noreturn]] static void fail(j_common_ptr c) {
    // base is the first member of Errors, as libjpeg's own example has it.
    std::longjmp(reinterpret_cast<Errors *>(c->err)->back, 1);
  }

  int failed(char *error) {
    const int code = errors_.base.msg_code;
    if (code == 0) {
      std::snprintf(error, MPP_ERROR_BYTES, "more than %d scans in a progressive JPEG", kMaxScans);
    } else {
      char text[JMSG_LENGTH_MAX];
      errors_.base.format_message(reinterpret_cast<j_common_ptr>(&cinfo_), text);
      say(error, text);
    }
    const bool memory = code == JERR_OUT_OF_MEMORY;
    jpeg_abort_decompress(&cinfo_);
    return memory ? MPP_MEMORY : MPP_DATA;
  }

  void read_header(const uint8_t *jpeg, int64_t bytes) {
    jpeg_mem_src(&cinfo_, jpeg, static_cast<unsigned long>(bytes));
    jpeg_read_header(&cinfo_, TRUE);
  }

  // Most is how many pixels a picture may have.
  int check_kind(int most, char *error) {
    switch (cinfo_.jpeg_color_space) {
      case JCS_GRAYSCALE:
      case JCS_YCbCr:
      case JCS_RGB:
      case JCS_CMYK:
      case JCS_YCCK:
        break;
      default:
        std::snprintf(error, MPP_ERROR_BYTES, "%d channels of no known colour space: convert it to RGB", cinfo_.num_components);
        return MPP_DATA;
    }
    if (static_cast<int64_t>(cinfo_.image_width) * cinfo_.image_height > most) {
      std::snprintf(error, MPP_ERROR_BYTES, "%u x %u pixels, more than the limit of %d megapixels: downscale it", cinfo_.image_width,
                    cinfo_.image_height, most >> 20);
      return MPP_DATA;
    }
    return MPP_OK;
  }

  // Reads everything up to the compressed data. Returns MPP_OK if the image can be decoded as what is wanted.
  int start(const uint8_t *jpeg, int64_t bytes, int32_t width, int32_t height, int32_t orientation, uint8_t *rgb, char *error, mpp_window window) {
    read_header(jpeg, bytes);
    // Several scans are put together in memory.
    const bool rows = orientation != 0 && !jpeg_has_multiple_scans(&cinfo_);
    if (int status = check_kind(rows ? kMaxStream : MPP_MAX_PIXELS, error); status != MPP_OK) return status;
    const auto w = static_cast<int32_t>(cinfo_.image_width), h = static_cast<int32_t>(cinfo_.image_height);
    if (orientation != 0) {
      if (w != width || h != width || window.resize != width) fit_ = std::make_unique<Fit>(w, h, Lie::of(orientation), window, rgb);
    } else if (w != width || h != height) {
      std::snprintf(error, MPP_ERROR_BYTES, "%u x %u pixels, want %d x %d", cinfo_.image_width, cinfo_.image_height,
                    width, height);
      return MPP_DATA;
    }
    const bool inks = cinfo_.jpeg_color_space == JCS_CMYK || cinfo_.jpeg_color_space == JCS_YCCK;
    cinfo_.out_color_space = inks ? JCS_CMYK : JCS_RGB;
    jpeg_start_decompress(&cinfo_);
    return MPP_OK;
  }

  // Whether to skip the rows and columns outside a region. Only the common layouts do, so that no pixel depends on how a version of libjpeg
  // skips in the rare ones.
  bool can_skip() {
    const jpeg_component_info *c = cinfo_.comp_info;
    for (int i = 1; i < cinfo_.num_components; i++) {
      if (c[i].h_samp_factor != 1 || c[i].v_samp_factor != 1) return false;
    }
    const int most = cinfo_.num_components == 3 ? 2 : 1;
    return !jpeg_has_multiple_scans(&cinfo_) && c->v_samp_factor <= c->h_samp_factor && c->h_samp_factor <= most;
  }

  // Limits decoding to the columns from first to end, and returns the column at which the rows then start. It requires can_skip.
  JDIMENSION crop_columns(int first, int end) {
    JDIMENSION left = std::max(first - kMargin, 0);
    JDIMENSION columns = std::min<JDIMENSION>(end + kMargin, cinfo_.image_width) - left;
    jpeg_crop_scanline(&cinfo_, &left, &columns);
    if (huffman_ != nullptr) huffman_->install(&cinfo_, left);
    return left;
  }

  int read_region(Lie lie, mpp_region r, uint8_t *rgb, char *error) {
    const auto w = static_cast<int32_t>(cinfo_.image_width), h = static_cast<int32_t>(cinfo_.image_height);
    if (lie.sideways) r = {r.y, r.x, r.height, r.width, r.new_height, r.new_width, r.interpolation};
    // A mapped file can change after its size was read.
    if (r.x + r.width > w || r.y + r.height > h) return say(error, "the region is outside the image"), MPP_DATA;
    if (lie.across) r.x = w - r.x - r.width;
    if (lie.down) r.y = h - r.y - r.height;
    fit_ = std::make_unique<Fit>(r, lie, rgb);
    const bool inks = cinfo_.jpeg_color_space == JCS_CMYK || cinfo_.jpeg_color_space == JCS_YCCK;
    cinfo_.out_color_space = inks ? JCS_CMYK : JCS_RGB;
    jpeg_start_decompress(&cinfo_);
    JDIMENSION left = 0;
    if (can_skip()) {
      left = crop_columns(r.x, r.x + r.width);
      if (r.y > kMargin) jpeg_skip_scanlines(&cinfo_, r.y - kMargin);
    }
    JSAMPARRAY row = cinfo_.mem->alloc_sarray(reinterpret_cast<j_common_ptr>(&cinfo_), JPOOL_IMAGE, cinfo_.output_width * 4, 1);
    for (auto y = static_cast<int32_t>(cinfo_.output_scanline); y < r.y + r.height; y++) {
      jpeg_read_scanlines(&cinfo_, row, 1);
      if (y < r.y) continue;
      if (inks) ink_to_light(row[0], cinfo_.output_width);
      fit_->take(row[0] + 3 * (r.x - left), true);
    }
    if (r.height == h) jpeg_finish_decompress(&cinfo_);
    return MPP_OK;
  }

  void read_rows(uint8_t *rgb) {
    const JDIMENSION width = cinfo_.output_width;
    const bool inks = cinfo_.out_color_space == JCS_CMYK;
    const size_t stride = static_cast<size_t>(width) * 3;
    if (!fit_ && !inks) {
      constexpr JDIMENSION kRows = 16;
      while (cinfo_.output_scanline < cinfo_.output_height) {
        JSAMPROW rows[kRows];
        const JDIMENSION n = std::min(kRows, cinfo_.output_height - cinfo_.output_scanline);
        for (JDIMENSION i = 0; i < n; i++) rows[i] = rgb + (cinfo_.output_scanline + i) * stride;
        jpeg_read_scanlines(&cinfo_, rows, n);
      }
      return;
    }
    const auto common = reinterpret_cast<j_common_ptr>(&cinfo_);
    JSAMPARRAY row = cinfo_.mem->alloc_sarray(common, JPOOL_IMAGE, width * 4, 1);
    JSAMPROW decoded = row[0];
    if (huffman_ != nullptr && !inks && can_skip()) {
      const auto [first, end] = fit_->find_used_columns();
      std::memset(decoded, 0, stride);
      decoded += 3 * static_cast<size_t>(crop_columns(first, end));
    }
    while (cinfo_.output_scanline < cinfo_.output_height) {
      const size_t line = cinfo_.output_scanline;
      jpeg_read_scanlines(&cinfo_, &decoded, 1);
      if (inks) ink_to_light(row[0], width);
      if (fit_) {
        fit_->take(row[0], true);
      } else {
        std::memcpy(rgb + line * stride, row[0], stride);
      }
    }
  }

  jpeg_decompress_struct cinfo_;
  Errors errors_;
  jpeg_progress_mgr progress_{};
  std::unique_ptr<Fit> fit_;
  HuffmanDecoder *huffman_;
  bool created_ = false;
};

}  // namespace
}  // namespace mpp

int mpp_jpeg_decode(const uint8_t *const *jpegs, const int64_t *sizes, int64_t count, int32_t width, int32_t height,
                    uint8_t *rgb, int64_t *done, char *error) {
  *done = 0;
  const size_t stride = static_cast<size_t>(width) * static_cast<size_t>(height) * 3;
  for (int64_t i = 0; i < count; i++) {
    mpp::Decompressor d;
    int status = d.decode(jpegs[i], sizes[i], width, height, 0, rgb + static_cast<size_t>(i) * stride, error);
    if (status != MPP_OK) return status;
    *done = i + 1;
  }
  return MPP_OK;
}

int mpp_jpeg_size(const uint8_t *jpeg, int64_t size, int32_t *width, int32_t *height, char *error) {
  return mpp::Decompressor().size(jpeg, size, MPP_MAX_PIXELS, width, height, error);
}

int mpp_jpeg_stream_size(const uint8_t *jpeg, int64_t size, int32_t *width, int32_t *height, char *error) {
  return mpp::Decompressor().size(jpeg, size, mpp::kMaxStream, width, height, error);
}

int mpp_jpeg_region(const uint8_t *jpeg, int64_t size, int32_t orientation, mpp_region region, uint8_t *rgb, char *error) {
  try {
    const auto huffman = std::make_unique<mpp::HuffmanDecoder>();
    if (mpp::Decompressor(huffman.get()).decode_region(jpeg, size, mpp::Lie::of(orientation), region, rgb, error) == MPP_OK) return MPP_OK;
    return mpp::Decompressor().decode_region(jpeg, size, mpp::Lie::of(orientation), region, rgb, error);
  } catch (const std::bad_alloc &) {
    mpp::say(error, "out of memory decoding the image");
    return MPP_MEMORY;
  }
}

int mpp_jpeg_cut(const uint8_t *jpeg, int64_t size, int32_t orientation, mpp_window window, uint8_t *rgb, char *error) {
  try {
    const auto huffman = std::make_unique<mpp::HuffmanDecoder>();
    if (mpp::Decompressor(huffman.get()).decode(jpeg, size, window.side, window.side, orientation, rgb, error, window) == MPP_OK) return MPP_OK;
    return mpp::Decompressor().decode(jpeg, size, window.side, window.side, orientation, rgb, error, window);
  } catch (const std::bad_alloc &) {
    mpp::say(error, "out of memory decoding the image");
    return MPP_MEMORY;
  }
}
