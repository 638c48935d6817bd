//! Writes the latest release's lock of packages, which a unit test of `gaggle map` reads.

use super::latest::RELEASE;
use super::require_released_binary;
use crate::commands::map::packages::with_index;
use crate::skim::root;
use anyhow::Result;

const LOCKED: &str = r#"
settings="PIP_INDEX_URL=http://ann:pass-s3cret@$server/simple CONDA_CHANNEL_ALIAS=http://ann:pass-s3cret@$server"
echo 'greeting<2' > requirements.txt
ok map --packages requirements.txt --lock packages.lock -o out --param n=1 -- echo {n}
cp packages.lock "$fixture"
"#;

#[test]
#[ignore = "overwrites the fixtures"]
fn write_fixtures() -> Result<()> {
    require_released_binary();
    let fixture = root().join(format!("tests/fixtures/{RELEASE}-packages.lock"));
    with_index(1, &format!("fixture='{}'{LOCKED}", fixture.display()))
}
