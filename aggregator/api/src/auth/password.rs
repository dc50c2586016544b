//! Password hashing with Argon2id.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use argon2::password_hash::phc;
use argon2::{Argon2, PasswordHasher as _, PasswordVerifier as _};
use tiercel_rest::Secret;
use tiercel_state::PasswordHash;
use tokio::sync::Semaphore;

use crate::ApiError;
use crate::blocking::run_blocking;

/// Minimum password length. Shorter passwords are vulnerable to offline cracking.
const CHARACTERS_MIN: usize = 12;
/// Maximum password length, which bounds the work per request.
const BYTES_MAX: usize = 1024;

/// Maximum number of hashes computed concurrently. Each one uses 20 MiB of memory and about 20ms of
/// CPU time, and competes with alert processing.
const CONCURRENT_HASHES_MAX: usize = 2;
/// Logins are sharded across queues by client address, so a single attacker can't delay everyone
/// else.
const QUEUES: usize = 64;
/// Maximum number of pending logins per queue.
const QUEUED_MAX: usize = 4;
/// The retry delay suggested to the client when its queue is full.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Passwords for unknown users are checked against this hash, so timing doesn't reveal whether a
/// user exists.
const DUMMY_HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$bm9ib2R5bm9ib2R5bm9ib2Q$tXWnCCG9GQ3kPOtyKKBy2hYaYd4RkSm+rwEFFIbHLbQ";

/// Hashes and verifies passwords with bounded concurrency and queuing.
#[derive(Debug)]
pub(crate) struct Passwords {
    running: Arc<Semaphore>,
    queues: [Semaphore; QUEUES],
    address_hasher: RandomState,
}

impl Default for Passwords {
    fn default() -> Self {
        Self {
            running: Arc::new(Semaphore::new(CONCURRENT_HASHES_MAX)),
            queues: std::array::from_fn(|_| Semaphore::new(QUEUED_MAX)),
            address_hasher: RandomState::new(),
        }
    }
}

impl Passwords {
    pub(crate) async fn hash(
        &self,
        address: IpAddr,
        password: Secret,
    ) -> Result<PasswordHash, ApiError> {
        if is_too_short(&password) {
            return Err(invalid_length());
        }
        let Secret(password) = password;
        self.compute(address, move || hash_password(&password))
            .await?
    }

    /// Returns whether the password is correct. Takes just as long if `hash` is `None`.
    pub(crate) async fn verify(
        &self,
        address: IpAddr,
        password: Secret,
        hash: Option<PasswordHash>,
    ) -> Result<bool, ApiError> {
        let Secret(password) = password;
        if password.len() > BYTES_MAX {
            return Ok(false);
        }
        let verify = move || {
            let text = hash
                .as_ref()
                .map_or(DUMMY_HASH, |PasswordHash(text)| &**text);
            let parsed = phc::PasswordHash::new(text);
            let is_match = parsed.is_ok_and(|parsed| {
                Argon2::default()
                    .verify_password(password.as_bytes(), &parsed)
                    .is_ok()
            });
            is_match && hash.is_some()
        };
        self.compute(address, verify).await
    }

    /// Runs a hash computation on a blocking thread. Fails if the client's queue is full.
    async fn compute<T: Send + 'static>(
        &self,
        address: IpAddr,
        compute: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let queue = usize::try_from(self.address_hasher.hash_one(address) % QUEUES as u64)
            .unwrap_or_default();
        let _queued = self.queues[queue]
            .try_acquire()
            .map_err(|_| ApiError::TooManyLogins {
                retry_after: RETRY_AFTER,
            })?;
        let running = self
            .running
            .clone()
            .acquire_owned()
            .await
            .map_err(|_| HASH_ERROR)?;

        // Move the permit into the thread, which keeps running even if the client disconnects.
        let task = run_blocking(move || {
            let _running = running;
            compute()
        });
        task.await
    }
}

const HASH_ERROR: ApiError = ApiError::Internal {
    message: "failed to hash password",
};

/// Returns whether a password is below the minimum length. The first user's configured password can
/// be shorter, but must then be changed at first login.
pub(crate) fn is_too_short(Secret(password): &Secret) -> bool {
    password.chars().count() < CHARACTERS_MIN
}

fn invalid_length() -> ApiError {
    let hint = format!("use at least {CHARACTERS_MIN} characters, such as four random words");
    ApiError::invalid_parameter("password", "too short or too long", hint)
}

/// Hashes a new password with the recommended parameters and a random salt.
pub(crate) fn hash_password(password: &str) -> Result<PasswordHash, ApiError> {
    if password.is_empty() || password.len() > BYTES_MAX {
        return Err(invalid_length());
    }
    let hash = Argon2::default()
        .hash_password(password.as_bytes())
        .map_err(|_| HASH_ERROR)?;
    Ok(PasswordHash(hash.to_string().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn rejects_wrong_passwords_and_unknown_users() {
        let (passwords, address) = (Passwords::default(), IpAddr::from([127, 0, 0, 1]));
        let secret = |text: &str| Secret(text.to_owned());
        let hash = passwords
            .hash(address, secret("correct horse battery"))
            .await
            .unwrap();
        let verify = async |text: &str, hash: Option<&PasswordHash>| {
            passwords
                .verify(address, secret(text), hash.cloned())
                .await
                .unwrap()
        };

        assert!(verify("correct horse battery", Some(&hash)).await);
        assert!(!verify("correct horse", Some(&hash)).await);

        // An unknown user is rejected even if the password matches `DUMMY_HASH`.
        assert!(!verify("nobody", None).await);

        // A new password needs at least 12 characters.
        assert!(matches!(
            passwords.hash(address, secret("short")).await,
            Err(ApiError::InvalidParameter { .. })
        ));

        // The parameters determine the cost of verification, so the dummy must use the same ones as
        // a real hash.
        let parameters = |text: &str| phc::PasswordHash::new(text).unwrap().params.to_string();
        assert_eq!(
            parameters(DUMMY_HASH),
            parameters(&hash.0),
            "verification should take just as long for unknown users"
        );
    }
}
