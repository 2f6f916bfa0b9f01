package ops

// Kernels selects among implementations that round differently. The zero value has the custom transformer layers and
// none of the other options. Kernels that every run uses, such as Winograd's convolution, have no field.
type Kernels struct {
	OwnConv        bool // Scope.OwnConv2d instead of Scope.Conv2d
	LibtorchLayers bool // transformer layers that are composed of libtorch's operations; see Tokens
	TunedProducts  bool // custom CPU matrix products for Muon and convolutions; see ConvGeometry.Tuned
	PackedLayers   bool // packed CPU kernels for exported graphs and for frozen weights; see PackedLayer
	FreeRounding   bool // packed kernels that no run uses, so that their rounding may change between versions
	TunedGPULayers bool // fused batch norm, layer scale, max pool and attention on a GPU; see Scope.WithTunedGPULayers
}
