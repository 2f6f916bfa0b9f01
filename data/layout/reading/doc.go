// Package reading specifies how a dataset is read: the user's Options and Choices, the Description that
// dataset.yaml holds, its fields and filters, and the AmbiguityError that asks for a choice. It must
// not import the packages that infer or apply a description.
package reading
