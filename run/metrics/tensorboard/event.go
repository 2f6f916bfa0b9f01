package tensorboard

import (
	"bytes"
	"fmt"
	"image/png"
	"math"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"mp/run/metrics"
)

// This file encodes and decodes the few protobuf messages that are needed from
// tensorflow/core/util/event.proto and tensorflow/core/framework/summary.proto. It does so field by
// field, because the generated code would pull in all of TensorFlow's messages.

// Protobuf field numbers.
const (
	eventWallTime    = 1
	eventStep        = 2
	eventFileVersion = 3
	eventSummary     = 5
	eventSessionLog  = 7
	eventSource      = 10

	sourceWriter = 1
	logStatus    = 1
	summaryValue = 1

	valueTag       = 1
	valueSimple    = 2
	valueImage     = 4
	valueHistogram = 5

	imageHeight     = 1
	imageWidth      = 2
	imageColorspace = 3
	imageEncoded    = 4
)

const (
	fileVersion  = "brain.Event:2"
	sessionStart = 1 // SessionLog.START: TensorBoard discards the data of this step and later ones
	rgb          = 3 // Image.colorspace
)

// tagValue is a Summary.Value: its tag, and the encoded field that holds the data.
type tagValue struct {
	tag  string
	body []byte
}

// tfEvent is TensorFlow's Event message. Without values or restart, it is a file's version header.
type tfEvent struct {
	time    time.Time
	step    int
	writer  string // the field source_metadata.writer; mp stores its deduplication state there (formatSource)
	values  []tagValue
	restart bool // a restart marker; see sessionStart
}

// encode returns m in the protobuf wire format.
func (m tfEvent) encode() []byte {
	b := appendVarint(appendTimestamp(nil, eventWallTime, m.time), eventStep, uint64(m.step))

	switch {
	case m.restart:
		b = appendMessage(b, eventSessionLog, appendVarint(nil, logStatus, sessionStart))
	case len(m.values) == 0:
		b = appendMessage(b, eventFileVersion, []byte(fileVersion))
	default:
		var summary []byte
		for _, v := range m.values {
			summary = appendMessage(summary, summaryValue, append(stringField(valueTag, v.tag), v.body...))
		}
		b = appendMessage(b, eventSummary, summary)
	}

	if m.writer != "" {
		b = appendMessage(b, eventSource, stringField(sourceWriter, m.writer))
	}
	return b
}

// decodeEvent decodes the time, step, writer and restart fields of an encoded event. It skips the values.
func decodeEvent(b []byte) (tfEvent, error) {
	m := tfEvent{}
	for len(b) > 0 {
		number, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return m, fmt.Errorf("read event: %w", protowire.ParseError(n))
		}
		b = b[n:]

		switch {
		case number == eventWallTime && kind == protowire.Fixed64Type:
			var bits uint64
			if bits, n = protowire.ConsumeFixed64(b); n >= 0 {
				m.time = time.UnixMicro(int64(math.Round(math.Float64frombits(bits) * 1e6)))
			}
		case number == eventStep && kind == protowire.VarintType:
			var v uint64
			if v, n = protowire.ConsumeVarint(b); n >= 0 {
				m.step = int(v)
			}
		case number == eventSource && kind == protowire.BytesType:
			var source []byte
			if source, n = protowire.ConsumeBytes(b); n >= 0 {
				if _, _, skip := protowire.ConsumeTag(source); skip > 0 {
					if text, length := protowire.ConsumeString(source[skip:]); length > 0 {
						m.writer = text
					}
				}
			}
		default:
			m.restart = m.restart || number == eventSessionLog
			n = protowire.ConsumeFieldValue(number, kind, b)
		}

		if n < 0 {
			return m, fmt.Errorf("read event: %w", protowire.ParseError(n))
		}
		b = b[n:]
	}
	return m, nil
}

// scalarValue encodes a scalar.
func scalarValue(tag string, v float64) tagValue {
	b := protowire.AppendTag(nil, valueSimple, protowire.Fixed32Type)
	return tagValue{tag, protowire.AppendFixed32(b, math.Float32bits(float32(v)))}
}

// imageValue encodes a PNG image.
func imageValue(tag string, file []byte) (tagValue, error) {
	size, err := png.DecodeConfig(bytes.NewReader(file))
	if err != nil {
		return tagValue{}, fmt.Errorf("decode image %s: %w", tag, err)
	}

	b := appendVarint(nil, imageHeight, uint64(size.Height))
	b = appendVarint(b, imageWidth, uint64(size.Width))
	b = appendVarint(b, imageColorspace, rgb)
	return tagValue{tag, appendMessage(nil, valueImage, appendMessage(b, imageEncoded, file))}, nil
}

// histogramValue encodes the distribution of a tensor's elements.
func histogramValue(tag string, h metrics.Histogram) tagValue {
	var b []byte
	for i, v := range []float64{h.Min, h.Max, float64(h.Count), h.Sum, h.Squares} { // fields 1 to 5
		b = protowire.AppendFixed64(protowire.AppendTag(b, protowire.Number(i+1), protowire.Fixed64Type), math.Float64bits(v))
	}

	var limits, counts []byte
	for i, n := range h.Buckets {
		limits = protowire.AppendFixed64(limits, math.Float64bits(h.Limit(i))) // the upper edge of bin i
		counts = protowire.AppendFixed64(counts, math.Float64bits(float64(n)))
	}
	b = protowire.AppendBytes(protowire.AppendTag(b, 6, protowire.BytesType), limits)
	b = protowire.AppendBytes(protowire.AppendTag(b, 7, protowire.BytesType), counts)
	return tagValue{tag, protowire.AppendBytes(protowire.AppendTag(nil, valueHistogram, protowire.BytesType), b)}
}
