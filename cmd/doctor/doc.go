// Package doctor has the flags and output of `mp doctor`. The checks are in app/doctor.
package doctor
