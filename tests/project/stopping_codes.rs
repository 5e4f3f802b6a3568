//! Every code that can stop a job, or end `peer copy` or `peer switch`, has a test that runs its fix (`advice`).
//!
//! A new code counts as stopping until it is listed here.

use std::fs;

use peer_replication::diagnostic::ErrorCode;

use super::error_pages::{assert_none, collect, has_example, pages, root};

/// The stopping codes whose fix no test runs, and why.
const NOT_EXECUTED: &[(u16, &str)] = &[
    (1208, "needs a bug, or an incompatible build"),
    (
        1302,
        "a job retries it; a command ends only if the connection breaks during one of its own short statements",
    ),
    (
        1307,
        "a job retries it; a command ends only if a lock is taken between its check and its own statements",
    ),
    (1311, "needs a bug, or a server that violates the protocol"),
    (1317, "needs a bug"),
    (1352, "needs MySQL 5.6 or MariaDB 10.5, which the tests cannot install"),
    (1410, "needs 64 GiB of prepared transactions"),
    (
        1749,
        "needs a peer to vanish during a request; a moment later, the error is PEER1218",
    ),
    (1806, "fails only on Amazon RDS or Aurora"),
];

const NOT_EXECUTED_MAX: usize = 10;

const NEVER_STOPPING: &[(&str, &[u16])] = &[
    (
        "keeps a peer from starting or joining",
        &[
            1001, 1002, 1004, 1005, 1007, 1062, 1201, 1202, 1203, 1204, 1207, 1209, 1210, 1211, 1212, 1213, 1215, 1216, 1217,
            1601, 1602, 1603, 1606, 1651, 2122, 2123, 2209, 2210,
        ],
    ),
    (
        "rejects a job file before the job exists",
        &[1055, 1101, 1102, 1104, 1105, 1107, 1703, 1832, 2068, 2070, 2104],
    ),
    (
        "rejects a request before its command begins",
        &[
            1051, 1052, 1056, 1057, 1058, 1059, 1111, 1712, 1714, 2101, 2102, 2201, 2202, 2203, 2204, 2205, 2207, 2208, 2211,
        ],
    ),
    (
        "ends another command, and leaves the jobs as they are",
        &[
            1061, 1064, 1067, 1069, 1701, 1704, 1707, 1709, 1713, 1721, 1731, 1732, 1741, 1742, 1743, 1744, 1745, 1746, 1747,
            1748, 1750, 2073, 2110, 2206, 2212, 2213, 2230, 2231, 2232, 2301,
        ],
    ),
    (
        "is retried, or is the normal end of a task",
        &[1110, 1206, 1219, 1312, 1313, 1320, 1404, 1408, 1504, 1654, 2401, 2402],
    ),
    (
        "ends a copy or a switch only as the cause of PEER1068 or PEER2071",
        &[1328, 1710, 1740, 1851, 1853, 1854, 1856],
    ),
    (
        "is a warning",
        &[
            1112, 1113, 1358, 1511, 1655, 1801, 1802, 1803, 1808, 1809, 1810, 1812, 1814, 1815, 1816, 1818, 1819, 1820, 1825,
            1827, 1828, 1831, 1833, 1837, 1855, 2011, 2042, 2045, 2047, 2050, 2065, 2067, 2069, 2072, 2074, 2075, 2076, 2405,
            2406, 2407, 2408, 2410,
        ],
    ),
];

#[test]
fn every_stopping_code_has_an_executed_fix_and_an_example() {
    let mut paths = Vec::new();
    collect(&root().join("tests"), &mut paths);
    let tests: String = paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
    let exempt = NEVER_STOPPING.iter().flat_map(|(_, codes)| codes.iter());
    let exempt: Vec<u16> = exempt.chain(NOT_EXECUTED.iter().map(|(code, _)| code)).copied().collect();
    let pages = pages();
    let unknown = exempt.iter().filter(|number| !pages.contains_key(number));
    let mut breaches: Vec<String> = unknown
        .map(|number| format!("PEER{number} is listed, but does not exist"))
        .collect();
    for code in ErrorCode::ALL {
        let number = code.number();
        let count = tests.matches(&format!("fn peer{number}_")).count();
        let is_tested = !exempt.contains(&number);
        if count != usize::from(is_tested) {
            breaches.push(format!("{code} has {count} tests named peer{number}_…"));
        } else if is_tested && !has_example(&pages[&number]) {
            breaches.push(format!("{code} has no example; run its test with REFERENCE=write"));
        }
    }
    for (number, reason) in NOT_EXECUTED {
        println!("PEER{number} has no executed fix: {reason}");
    }
    assert_none("each code has either one test or a reason", &breaches);
    assert!(NOT_EXECUTED.len() <= NOT_EXECUTED_MAX);
}
