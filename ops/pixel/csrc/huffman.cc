#include "huffman.h"

#include <algorithm>
#include <cstring>
#include <string>
#include <string_view>

#include <jerror.h>
#include <link.h>

// libjpeg declares its replaceable modules here. Not every distribution installs this header.
#if __has_include(<jpegint.h>) && defined(LIBJPEG_TURBO_VERSION)
#include <jpegint.h>
#define MPP_HAS_JPEG_MODULES
#define MPP_QUOTE(text) #text
#define MPP_QUOTE_VALUE(macro) MPP_QUOTE(macro)
#endif

#include "../../csrc/clones.h"
#include "pixel.h"

namespace mpp {
namespace {

constexpr size_t kLastPosition = DCTSIZE2 - 1;
constexpr int kEndOfBlock = 128;   // an advance that no run of zeros reaches
constexpr int kMaxValueBits = 11;  // for 8-bit samples, so two symbols fit into one refill
// The end of the data is checked once per MCU, so the longest possible MCU and a refill must fit behind it.
constexpr size_t kPadding = (D_MAX_BLOCKS_IN_MCU * DCTSIZE2 * 4) + 16;

// The index in a block of each position in zigzag order.
constexpr auto kZigzag = [] {
  std::array<uint8_t, DCTSIZE2> order{};
  size_t position = 0;
  for (int diagonal = 0; diagonal < 2 * DCTSIZE; diagonal++) {
    for (int i = 0; i <= diagonal; i++) {
      const int row = diagonal % 2 == 1 ? i : diagonal - i;
      if (row < DCTSIZE && diagonal - row < DCTSIZE) {
        order[position++] = static_cast<uint8_t>((row * DCTSIZE) + diagonal - row);
      }
    }
  }
  return order;
}();

// The coefficients by the sum of their mask and their bits. The lower half of each size is negative.
constexpr auto kValues = [] {
  std::array<JCOEF, 2 << kMaxValueBits> values{};
  for (int mask = 1; mask < 1 << kMaxValueBits; mask += mask + 1) {
    for (int bits = 0; bits <= mask; bits++) {
      values[mask + bits] = static_cast<JCOEF>(2 * bits < mask ? bits - mask : bits);
    }
  }
  return values;
}();

class BitReader {
 public:
  MP_INLINE BitReader(const uint8_t *data, size_t position) : next_(data + (position / 8)) {
    refill();
    skip(position % 8);
  }

  // Makes at least 56 bits available.
  MP_INLINE void refill() {
    uint64_t word = 0;
    std::memcpy(&word, next_, sizeof word);
    bits_ |= __builtin_bswap64(word) >> count_;
    next_ += (63 - count_) / 8;
    count_ |= 56;
  }

  MP_INLINE void skip(unsigned n) {
    bits_ <<= n;
    count_ -= n;
  }

  MP_INLINE HuffmanSymbol peek_symbol(const HuffmanTable &table) const {
    const HuffmanSymbol &symbol = table.lookup[bits_ >> (64 - HuffmanTable::kLookupBits)];
    if (symbol.bits == 0) [[unlikely]] {
      return table.search(bits_);
    }
    return {.bits = symbol.bits, .advance = symbol.advance, .mask = symbol.mask};
  }

  // Returns the coefficient of the next symbol.
  MP_INLINE JCOEF peek_value(HuffmanSymbol symbol) const { return kValues[symbol.mask + ((bits_ >> (-symbol.bits & 63)) & symbol.mask)]; }

  size_t position(const uint8_t *data) const { return (8 * static_cast<size_t>(next_ - data)) - count_; }

 private:
  const uint8_t *next_;
  uint64_t bits_ = 0;  // the next bit is the highest
  unsigned count_ = 0;
};

// Reads one AC symbol, and with kStores writes its coefficient to block. Returns whether the block continues.
template <bool kStores>
MP_INLINE bool decode_symbol(BitReader &reader, const HuffmanTable &table, size_t &position, JCOEF *block) {
  const HuffmanSymbol symbol = reader.peek_symbol(table);
  if (symbol.bits == 0) [[unlikely]] {
    return false;
  }
  position += symbol.advance;
  if (kStores && position <= kLastPosition) {
    block[kZigzag[position]] = reader.peek_value(symbol);
  }
  reader.skip(symbol.bits);
  return position < kLastPosition;
}

// Reads the AC coefficients of a block, and returns whether they are valid.
template <bool kStores>
MP_INLINE bool decode_ac(BitReader &reader, const HuffmanTable &table, JCOEF *block) {
  size_t position = 0;
  for (bool continues = true; continues;) {
    reader.refill();
    continues = decode_symbol<kStores>(reader, table, position, block);
    continues = continues && decode_symbol<kStores>(reader, table, position, block);
  }
  return position == kLastPosition || position >= kEndOfBlock;
}

// Interprets the byte of a code: a run of zeros and the size of a coefficient, four bits each.
HuffmanSymbol make_symbol(int length, int byte, bool is_dc) {
  const int zeros = byte / 16;
  const int value_bits = is_dc ? byte : byte % 16;
  if (value_bits > kMaxValueBits) {
    return {};
  }
  const bool ends_block = value_bits == 0 && zeros != 15;
  return {.bits = static_cast<uint8_t>(length + value_bits),
          .advance = static_cast<uint8_t>(ends_block ? kEndOfBlock : zeros + 1),
          .mask = static_cast<uint16_t>((1 << value_bits) - 1)};
}

// Whether the decoder may be installed, and why.
struct Status {
  bool is_active;
  std::string reason;
};

#ifdef MPP_HAS_JPEG_MODULES
// The versions of libjpeg-turbo whose private structures the decoder was checked with. DESIGN.md explains how to add one.
constexpr std::array kCheckedVersions{std::string_view("2.1.5")};

// Returns the mapped segment of a program or library that contains address.
std::string_view find_segment(const char *address) {
  std::string_view found(address, 1);
  const auto visit = [](dl_phdr_info *object, size_t, void *result) {
    auto &segment = *static_cast<std::string_view *>(result);
    for (int i = 0; i < object->dlpi_phnum; i++) {
      const auto &header = object->dlpi_phdr[i];
      const uintptr_t offset = reinterpret_cast<uintptr_t>(segment.data()) - (object->dlpi_addr + header.p_vaddr);
      if (header.p_type == PT_LOAD && offset < header.p_memsz) {
        segment = std::string_view(segment.data() - offset, header.p_memsz);
        return 1;
      }
    }
    return 0;
  };
  dl_iterate_phdr(visit, &found);
  return found;
}

// The library can be upgraded after mp was built. No function returns its version, but it is stored beside its messages.
bool is_loaded_version(const std::string &version) {
  jpeg_error_mgr errors{};
  const std::string_view constants = find_segment(jpeg_std_error(&errors)->jpeg_message_table[0]);
  return constants.find("libjpeg-turbo version " + version + " ") != std::string_view::npos;
}

Status detect_status() {
  const std::string version = MPP_QUOTE_VALUE(LIBJPEG_TURBO_VERSION);
  if (std::ranges::find(kCheckedVersions, version) == kCheckedVersions.end()) {
    return {.is_active = false, .reason = "not checked with libjpeg-turbo " + version};
  }
  if (!is_loaded_version(version)) {
    return {.is_active = false, .reason = "built for libjpeg-turbo " + version + ", but another version is loaded"};
  }
  if (!mp::may_use_avx2() || !__builtin_cpu_supports("bmi2")) {
    return {.is_active = false, .reason = "needs AVX2 and BMI2"};
  }
  return {.is_active = true, .reason = "checked with libjpeg-turbo " + version};
}
#else
Status detect_status() { return {.is_active = false, .reason = "built without libjpeg-turbo's header jpegint.h"}; }
#endif

const Status &get_status() {
  static const Status status = detect_status();
  return status;
}

}  // namespace

void HuffmanTable::build(const JHUFF_TBL &stored, bool is_dc) {
  for (int length = 1, code = 0, index = 0; length <= kMaxLength; length++, code *= 2) {
    offset[length] = index - code;
    // libjpeg has rejected tables that exceed these bounds.
    end[length] = code + std::min({static_cast<int>(stored.bits[length]), (1 << length) - code, static_cast<int>(symbols.size()) - index});
    for (; code < end[length]; code++, index++) {
      symbols[index] = make_symbol(length, stored.huffval[index], is_dc);
      if (const int spare = kLookupBits - length; spare >= 0) {
        std::fill_n(&lookup[code << spare], 1 << spare, symbols[index]);
      }
    }
  }
}

MP_INLINE HuffmanSymbol HuffmanTable::search(uint64_t bits) const {
#pragma GCC unroll 1
  for (int length = kLookupBits; length <= kMaxLength; length++) {
    if (const int code = static_cast<int>(bits >> (64 - length)); code < end[length]) {
      return length > kLookupBits ? symbols[code + offset[length]] : HuffmanSymbol{};
    }
  }
  return {};
}

// Fills data_ and ends_, and moves source to the end of the image. Returns false, and leaves source, if the scan is cut off
// or has any marker but restarts in their order.
bool HuffmanDecoder::unstuff(jpeg_source_mgr &source) {
  const uint8_t *const end = source.next_input_byte + source.bytes_in_buffer;
  data_.reserve(source.bytes_in_buffer + kPadding);
  for (const uint8_t *from = source.next_input_byte;;) {
    const auto *marker = static_cast<const uint8_t *>(std::memchr(from, 0xff, end - from));
    if (marker == nullptr || marker + 1 == end) {
      return false;
    }
    const size_t kind = marker[1];
    data_.insert(data_.end(), from, kind == 0 ? marker + 1 : marker);
    from = marker + 2;
    if (kind == 0) {
      continue;
    }
    if (kind != JPEG_EOI && kind != JPEG_RST0 + (ends_.size() % 8)) {
      return false;
    }
    ends_.push_back(8 * data_.size());
    if (kind == JPEG_EOI) {
      data_.resize(data_.size() + kPadding);
      source.next_input_byte = marker;
      source.bytes_in_buffer = end - marker;
      return true;
    }
  }
}

// Starts the next restart interval. Returns false if there is none, or if this one has bytes left.
bool HuffmanDecoder::restart() {
  if (interval_ + 1 == ends_.size() || ends_[interval_] - position_ >= 8) {
    return false;
  }
  position_ = ends_[interval_++];
  last_dc_.fill(0);
  return true;
}

// libjpeg has zeroed blocks, and passes null for the rows that it skips.
[[gnu::target("bmi2")]] bool HuffmanDecoder::decode_mcu(const jpeg_decompress_struct &cinfo, JBLOCKROW *blocks) {
  const bool restarts = cinfo.restart_interval != 0 && mcus_ != 0 && mcus_ % cinfo.restart_interval == 0;
  if (restarts && !restart()) {
    return false;
  }
  const JDIMENSION column = mcus_++ % cinfo.MCUs_per_row;
  const bool is_needed = blocks != nullptr && column >= first_column_ && column <= last_column_;
  BitReader reader(data_.data(), position_);
  for (int i = 0; i < cinfo.blocks_in_MCU; i++) {
    const int component = cinfo.MCU_membership[i];
    reader.refill();
    const HuffmanSymbol dc = reader.peek_symbol(dc_[component]);
    if (dc.bits == 0) {
      return false;
    }
    last_dc_[component] = static_cast<JCOEF>(last_dc_[component] + reader.peek_value(dc));
    reader.skip(dc.bits);
    if (is_needed) {
      (*blocks[i])[0] = last_dc_[component];
    }
    const bool is_valid = is_needed ? decode_ac<true>(reader, ac_[component], *blocks[i]) : decode_ac<false>(reader, ac_[component], nullptr);
    if (!is_valid) {
      return false;
    }
  }
  position_ = reader.position(data_.data());
  return position_ <= ends_[interval_];
}

void HuffmanDecoder::install([[maybe_unused]] j_decompress_ptr cinfo, [[maybe_unused]] JDIMENSION left) {
#ifdef MPP_HAS_JPEG_MODULES
  constexpr size_t kMaxScanBytes = 16 << 20;  // bounds the copy in data_
  const bool is_baseline = !cinfo->arith_code && !cinfo->progressive_mode && cinfo->data_precision == 8 && cinfo->Se == DCTSIZE2 - 1;
  if (!is_baseline || !get_status().is_active || cinfo->src->bytes_in_buffer > kMaxScanBytes || !unstuff(*cinfo->src)) {
    return;
  }
  for (int i = 0; i < cinfo->comps_in_scan; i++) {  // jpeg_start_decompress has checked that the tables exist
    dc_[i].build(*cinfo->dc_huff_tbl_ptrs[cinfo->cur_comp_info[i]->dc_tbl_no], true);
    ac_[i].build(*cinfo->ac_huff_tbl_ptrs[cinfo->cur_comp_info[i]->ac_tbl_no], false);
  }
  const JDIMENSION mcu_width = cinfo->max_h_samp_factor * DCTSIZE;
  first_column_ = left / mcu_width;
  last_column_ = (left + cinfo->output_width - 1) / mcu_width;
  cinfo->client_data = this;
  cinfo->entropy->decode_mcu = [](j_decompress_ptr c, JBLOCKROW *blocks) -> boolean {
    if (!static_cast<HuffmanDecoder *>(c->client_data)->decode_mcu(*c, blocks)) {
      c->err->msg_code = JWRN_HUFF_BAD_CODE;
      c->err->error_exit(reinterpret_cast<j_common_ptr>(c));
    }
    return TRUE;
  };
#endif
}

}  // namespace mpp

int mpp_huffman_status(char *text) {
  const auto &status = mpp::get_status();
  text[status.reason.copy(text, MPP_ERROR_BYTES - 1)] = '\0';
  return status.is_active ? 1 : 0;
}
