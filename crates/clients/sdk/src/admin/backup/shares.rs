//! Shamir's secret sharing over GF(2^8): any `threshold` shares give the secret, fewer say nothing of it.
//!
//! Each byte of the secret is the value at 0 of a polynomial of its own with random coefficients; a share is its values at the share's
//! number. The field is that of AES (x⁸ + x⁴ + x³ + x + 1); nothing branches on a secret, and no table is looked into.
//! Source: A. Shamir, "How to share a secret", 1979.

use casemate_crypto::{Secret, Wiped};

/// Multiplies in the field.
const fn multiply(mut a: u8, b: u8) -> u8 {
    let (mut product, mut bit) = (0, 0);
    while bit < 8 {
        product ^= a & ((b >> bit) & 1).wrapping_neg();
        a = (a << 1) ^ ((a >> 7).wrapping_neg() & 0x1b);
        bit += 1;
    }
    product
}

/// Returns 1 / a: a to the power of 254.
const fn invert(a: u8) -> u8 {
    let (mut power, mut result, mut bit) = (a, 1, 1);
    while bit < 8 {
        power = multiply(power, power);
        result = multiply(result, power);
        bit += 1;
    }
    result
}

/// Splits a secret into shares with the numbers 1 to `shares`. With a threshold of 1 each is the secret itself.
pub(super) fn split(secret: &Secret, threshold: u8, shares: u8) -> Vec<Secret> {
    let random = Secret::random(secret.len() * usize::from(threshold.saturating_sub(1)));
    let share = |number: u8| {
        let value = |(at, byte): (usize, &u8)| {
            // By Horner's rule: the highest coefficient first, the secret last.
            let coefficients = random.expose().iter().skip(at).step_by(secret.len());
            let high = coefficients.fold(0, |sum, next| multiply(sum, number) ^ next);
            multiply(high, number) ^ byte
        };
        Secret::from_vec(secret.expose().iter().enumerate().map(value).collect())
    };
    (1..=shares).map(share).collect()
}

/// Puts shares together, each with its number. With too few, or wrong ones, something else comes out.
pub(super) fn combine(shares: &[(u8, Secret)]) -> Secret {
    let length = shares.iter().map(|(_, share)| share.len()).min().unwrap_or(0);
    let mut secret = Wiped::from(vec![0; length]);
    for (number, share) in shares {
        let others = shares.iter().map(|(other, _)| *other).filter(|other| other != number);
        let weight = others
            .fold(1, |weight, other| multiply(weight, multiply(other, invert(other ^ number))));
        secret
            .iter_mut()
            .zip(share.expose())
            .for_each(|(sum, byte)| *sum ^= multiply(*byte, weight));
    }
    Secret::from_slice(&secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// FIPS 197, §4.2 and §4.2.1.
    #[test]
    fn the_field_is_that_of_aes() {
        assert_eq!(multiply(0x57, 0x83), 0xc1);
        assert_eq!(multiply(0x57, 0x13), 0xfe);
        assert!((1..=u8::MAX).all(|a| multiply(a, invert(a)) == 1));
    }

    #[test]
    fn any_shares_that_are_enough_give_the_secret_and_fewer_do_not() {
        let secret = Secret::random(96);
        let shares: Vec<(u8, Secret)> = (1..).zip(split(&secret, 3, 5)).collect();
        let chosen = |numbers: &[usize]| {
            let copy = |at: &usize| (shares[*at].0, Secret::from_slice(shares[*at].1.expose()));
            combine(&numbers.iter().map(copy).collect::<Vec<_>>())
        };
        for a in 0..5 {
            for b in (0..5).filter(|b| *b != a) {
                assert_ne!(chosen(&[a, b]).expose(), secret.expose());
                for c in (0..5).filter(|c| *c != a && *c != b) {
                    assert_eq!(chosen(&[a, b, c]).expose(), secret.expose(), "{a} {b} {c}");
                }
            }
        }
        assert_eq!(chosen(&[0, 1, 2, 3, 4]).expose(), secret.expose());
        assert_eq!(split(&secret, 1, 1)[0].expose(), secret.expose());
    }

    /// Whatever the secret is, two of three shares look alike: each value of a byte comes up.
    #[test]
    fn a_share_says_nothing_of_the_secret() {
        for secret in [vec![0; 4_096], vec![255; 4_096]] {
            let shares = split(&Secret::from_vec(secret), 2, 2);
            for share in shares {
                let mut seen = [0_u32; 256];
                share.expose().iter().for_each(|byte| seen[usize::from(*byte)] += 1);
                assert!(seen.iter().filter(|count| **count == 0).count() < 8);
            }
        }
    }
}
