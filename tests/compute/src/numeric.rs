//! Floating-point programs. They use only operations that IEEE 754 defines exactly.

use std::hint::black_box;

use crate::data::{Rng, mix};

/// Applies a biquad low-pass filter to a signal.
pub(crate) fn iir() -> u64 {
    let mut signal = Rng::new().floats(4096);
    let [b0, b1, b2, a1, a2] = black_box([0.2066, 0.4131, 0.2066, -0.3695, 0.1958]);
    for _ in 0..200 {
        let (mut z1, mut z2) = (0.0, 0.0);
        for sample in &mut signal {
            let output = b0 * *sample + z1;
            z1 = b1 * *sample - a1 * output + z2;
            z2 = b2 * *sample - a2 * output;
            *sample = output;
        }
    }
    signal.iter().map(|sample| sample.to_bits()).fold(0, mix)
}

/// Computes radix-2 Fourier transforms.
pub(crate) fn fft() -> u64 {
    let mut rng = Rng::new();
    let input: Vec<_> = rng.floats(2048).into_iter().zip(rng.floats(2048)).collect();
    let transform_copy = |_| {
        let mut points = black_box(input.clone());
        transform(&mut points);
        black_box(points)[1].0.to_bits()
    };
    (0..100).map(transform_copy).fold(0, mix)
}

fn transform(points: &mut [(f64, f64)]) {
    let multiply = |a: (f64, f64), b: (f64, f64)| (a.0 * b.0 - a.1 * b.1, a.0 * b.1 + a.1 * b.0);
    let count = points.len();
    for index in 0..count {
        let reversed = index.reverse_bits() >> (usize::BITS - count.ilog2());
        if index < reversed {
            points.swap(index, reversed);
        }
    }
    let (mut half, mut root) = (1, (-1.0, 0.0));
    while half < count {
        for start in (0..count).step_by(2 * half) {
            let mut twiddle = (1.0, 0.0);
            for index in start..start + half {
                let (even, odd) = (points[index], multiply(points[index + half], twiddle));
                points[index] = (even.0 + odd.0, even.1 + odd.1);
                points[index + half] = (even.0 - odd.0, even.1 - odd.1);
                twiddle = multiply(twiddle, root);
            }
        }
        root = (f64::midpoint(1.0, root.0).sqrt(), -f64::midpoint(1.0, -root.0).sqrt());
        half *= 2;
    }
}

/// Multiplies square matrices of `f32`.
pub(crate) fn matrix() -> u64 {
    let (size, mut rng) = (black_box(96), Rng::new());
    let mut random = || rng.floats(size * size).into_iter().map(|value| value as f32).collect::<Vec<_>>();
    let (left, right, mut product) = (random(), random(), random());
    for _ in 0..5 {
        for row in 0..size {
            for column in 0..size {
                let mut sum = 0.0;
                for k in 0..size {
                    sum += left[row * size + k] * right[k * size + column];
                }
                product[row * size + column] += sum;
            }
        }
    }
    product.iter().map(|value| value.to_bits().into()).fold(0, mix)
}

/// Simulates bodies under gravity.
pub(crate) fn nbody() -> u64 {
    let mut rng = Rng::new();
    let mut vectors = || rng.floats(3 * 16).as_chunks::<3>().0.to_vec();
    let (mut positions, mut velocities) = (vectors(), vectors());
    for _ in 0..4000 {
        for a in 0..positions.len() {
            for b in 0..a {
                let distance = [0, 1, 2].map(|axis| positions[a][axis] - positions[b][axis]);
                let squared = distance.iter().map(|d| d * d).sum::<f64>() + 0.01;
                let force = 0.001 / (squared * squared.sqrt());
                for (axis, d) in distance.into_iter().enumerate() {
                    velocities[a][axis] -= d * force;
                    velocities[b][axis] += d * force;
                }
            }
        }
        for (position, velocity) in positions.as_flattened_mut().iter_mut().zip(velocities.as_flattened()) {
            *position += 0.001 * velocity;
        }
    }
    positions.as_flattened().iter().map(|value| value.to_bits()).fold(0, mix)
}
